-- Reads what a database needs apart from migrations. It also works before the first migration.
--
-- {PARTITION_IS_MISSING}  Whether this week has no partition; see statements.rs.
--
-- Returns one row.
SELECT current_setting('server_encoding') AS encoding, to_regclass('surehook_migrations') IS NOT NULL AS has_history,
       {PARTITION_IS_MISSING} AS lacks_partition,
       -- True after a restore without privileges, which gives EXECUTE back to PUBLIC, and after a schema rename.
       NOT EXISTS (
           SELECT FROM pg_proc
            WHERE oid = to_regprocedure('outbox_publish(text, text, jsonb, uuid, text, text, text)')
              AND proacl IS NOT NULL
              AND format('search_path=%s, pg_temp', pronamespace::regnamespace) = ANY (proconfig)) AS is_unsecured
