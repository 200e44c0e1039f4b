-- Reads a snapshot of the outbox and its database, as one row of `Health`.
--
-- {PARTITION_RANGES}  partition_ranges.sql
SELECT current_setting('server_version') AS server_version,
       (SELECT max(name) FROM surehook_migrations) AS schema_version,
       ARRAY(SELECT name FROM endpoints WHERE state = 'paused'
              ORDER BY owner IS NOT NULL, name LIMIT 100) AS endpoints_paused,
       (SELECT count(*) FROM outbox_dlq WHERE state = 'dead') AS dead_letters,
       (SELECT coalesce(sum(last_seq - done_seq), 0)::bigint FROM outbox_lanes WHERE ready_at IS NOT NULL)
         + (SELECT count(*) FROM outbox_staged_events) AS pending,
       -- The oldest among the heads of 10,000 lanes and the first event that awaits fan-out.
       (SELECT least(min(d.created_at), (SELECT staged_at FROM outbox_staged_events ORDER BY staged_id LIMIT 1))
          FROM (SELECT lane_id, done_seq FROM outbox_lanes WHERE ready_at IS NOT NULL LIMIT 10000) AS l
         -- LIMIT keeps the planner from reading whole partitions for a hash join.
         CROSS JOIN LATERAL (SELECT created_at FROM outbox_deliveries
                              WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 LIMIT 1) AS d) AS oldest_pending_at,
       (SELECT count(*) FROM outbox_lanes WHERE ready_at = 'infinity' AND parked_for IS NULL) AS lanes_blocked,
       -- How many of the next eight weeks have a partition.
       (SELECT count(*)::integer FROM generate_series(1, 8) AS w
         WHERE date_trunc('week', now(), 'UTC') + w * interval '168 hours'
               <@ (SELECT range_agg(p.range) FROM {PARTITION_RANGES} AS p
                    WHERE p.parent = 'outbox_deliveries'::regclass)) AS weeks_ahead,
       (SELECT count(*) FROM outbox_workers WHERE heartbeat_at > now() - interval '15 s') AS workers,
       (SELECT coalesce(extract(epoch FROM max(clock_timestamp() - xact_start)), 0)::float8 FROM pg_stat_activity
         WHERE datname = current_database() AND pid <> pg_backend_pid()) AS oldest_transaction_s,
       clock_timestamp() AS now
