-- Reads what a database needs apart from migrations. It also works before the first migration.
--
-- {PARTITION_IS_MISSING}  Whether a table has no partition for the present; see statements.rs.
-- {OTHER_OWNERS}          The further roles that own something in the schema; see ownership.rs.
--
-- Returns one row.
SELECT current_setting('server_encoding') AS encoding, to_regclass('surehook_migrations') IS NOT NULL AS has_history,
       {PARTITION_IS_MISSING} AS lacks_partition,
       EXISTS (SELECT FROM {OTHER_OWNERS} AS o WHERE pg_has_role(o.holder, 'USAGE')) AS may_have_strays
