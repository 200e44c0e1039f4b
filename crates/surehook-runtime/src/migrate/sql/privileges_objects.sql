-- A query for the installation's tables, partitions, views, sequences and functions. It also works before the first
-- migration.
--
-- {NAMES}  The names of its tables, views and functions, as an array of text.
--
-- Returns each object's `kind` and `target` as GRANT writes them, its plain `name`, `owner` and `acl`, and `is_definer`.
-- `id` identifies the object, or the table of a partition.
SELECT o.kind, o.kind || o.oid AS id, o.name, format('%s.%I%s', home.schema, o.name, o.arguments) AS target, o.owner, o.acl,
       o.is_definer
  FROM coalesce((SELECT relnamespace::regnamespace FROM pg_class WHERE oid = to_regclass('surehook_migrations')),
                to_regnamespace(quote_ident(current_schema()))) AS home (schema)
 CROSS JOIN LATERAL (
       SELECT 'TABLE', root.oid, c.relname, '', c.relowner, c.relacl, false
         FROM pg_class AS c JOIN pg_class AS root ON root.oid = coalesce(pg_partition_root(c.oid), c.oid)
        WHERE c.relnamespace = home.schema AND c.relkind IN ('r', 'p', 'v') AND root.relname = ANY ({NAMES})
       UNION ALL
       SELECT 'SEQUENCE', c.oid, c.relname, '', c.relowner, c.relacl, false
         FROM pg_class AS c
         JOIN pg_depend AS d ON (d.classid, d.objid, d.refclassid) = ('pg_class'::regclass, c.oid, 'pg_class'::regclass)
         JOIN pg_class AS t ON t.oid = d.refobjid
        WHERE c.relnamespace = home.schema AND c.relkind = 'S' AND t.relname = ANY ({NAMES})
       UNION ALL
       SELECT 'FUNCTION', p.oid, p.proname, '(' || oidvectortypes(p.proargtypes) || ')', p.proowner, p.proacl, p.prosecdef
         FROM pg_proc AS p WHERE p.pronamespace = home.schema AND p.proname = ANY ({NAMES})
       ) AS o (kind, oid, name, arguments, owner, acl, is_definer)
