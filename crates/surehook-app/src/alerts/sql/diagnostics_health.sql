-- Reads a snapshot of the database, as one row of `Health`.
--
-- {PARTITION_RANGES}  partition_ranges.sql
SELECT current_setting('server_version') AS server_version,
       (SELECT max(name) FROM surehook_migrations) AS schema_version,
       ARRAY(SELECT name FROM endpoints WHERE state = 'paused'
              ORDER BY owner IS NOT NULL, name LIMIT 100) AS endpoints_paused,
       -- How many of the next eight weeks have a partition.
       (SELECT count(*)::integer FROM generate_series(1, 8) AS w
         WHERE date_trunc('week', now(), 'UTC') + w * interval '168 hours'
               <@ (SELECT range_agg(p.range) FROM {PARTITION_RANGES} AS p
                    WHERE p.parent = 'outbox_deliveries'::regclass)) AS weeks_ahead,
       (SELECT coalesce(extract(epoch FROM max(clock_timestamp() - xact_start)), 0)::float8 FROM pg_stat_activity
         WHERE datname = current_database() AND pid <> pg_backend_pid()) AS oldest_transaction_s,
       clock_timestamp() AS now
