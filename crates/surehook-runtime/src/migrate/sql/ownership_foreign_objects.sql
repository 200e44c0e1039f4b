-- A query for the installation's tables, partitions, views and functions that have another owner than its main table.
-- An index or sequence always has the owner of its table. It also works before the first migration.
--
-- {MAIN_TABLE}  The name of the main table, as text.
-- {NAMES}       The names of the installation's objects, as an array of text.
--
-- Returns each object's `oid` and `holder`, the rightful `owner`, and the `repair`. `is_stray` is false if the holder is
-- no member of the owner, and so could lose its access. A partition is used through its table, and needs no such care.
SELECT o.oid, o.holder, main.relowner AS owner,
       o.differs_from_parent OR pg_has_role(o.holder, main.relowner, 'USAGE') AS is_stray,
       format('ALTER %s %s.%I OWNER TO %s;', o.kind, main.relnamespace::regnamespace, o.name, main.relowner::regrole)
           AS repair
  FROM pg_class AS main
 CROSS JOIN LATERAL (
       SELECT c.oid, 'TABLE', c.relname, c.relowner, c.relowner <> root.relowner
         FROM pg_class AS c JOIN pg_class AS root ON root.oid = coalesce(pg_partition_root(c.oid), c.oid)
        WHERE c.relnamespace = main.relnamespace AND c.relkind IN ('r', 'p', 'v') AND root.relname = ANY ({NAMES})
       UNION ALL
       SELECT p.oid, 'FUNCTION', p.proname, p.proowner, false FROM pg_proc AS p
        WHERE p.pronamespace = main.relnamespace AND p.proname = ANY ({NAMES})
          -- One of two functions with the same name is the application's.
          AND NOT EXISTS (SELECT FROM pg_proc WHERE proname = p.proname AND pronamespace = p.pronamespace AND oid <> p.oid)
       ) AS o (oid, kind, name, holder, differs_from_parent)
 WHERE main.oid = to_regclass({MAIN_TABLE}) AND o.holder <> main.relowner
