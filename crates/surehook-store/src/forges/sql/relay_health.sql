-- Reads the state of each connection's relay, for its alerts.
--
-- {RECOVERY_FAILURES_MIN}  This many failed recoveries in a row call for an alert.
-- {REQUESTS_MIN}  So does a webhook that is still missing after this many requests for its redelivery.
-- {RECOVERY_INTERVAL}  The time between two recoveries of the connection `f`, from schedule.rs.
-- {LISTING_LATE_MAX_S}  A listing that is later than this many seconds is overdue.
--
-- Returns the fields of `RelayHealth`, by the connection's name.
SELECT f.connection_id, f.name, f.kind, f.last_hook_at IS NOT NULL AS has_received_hooks,
       r.hook_id IS NOT NULL AS has_recoverable_hook, h.overdue, h.lost, r.gap_found_at,
       -- If the listings fail too, their alert is enough.
       CASE WHEN (r.failures >= {RECOVERY_FAILURES_MIN}) AND f.failures = 0 AND NOT f.paused
            THEN r.last_error END AS error,
       CASE WHEN r.gap_found_at > now() - interval '1 day' THEN r.gap_since END AS gap_since,
       coalesce(extract(epoch FROM served.now - c.next_run_at), 0)::bigint AS comparison_late_s,
       coalesce(extract(epoch FROM served.now - r.started_at - {RECOVERY_INTERVAL}), 0)::bigint AS recovery_late_s
  FROM forges AS f
  LEFT JOIN forge_recovery AS r USING (connection_id) LEFT JOIN forge_comparisons AS c USING (connection_id),
       LATERAL (SELECT count(*) FILTER (WHERE state = 'missing' AND (requests >= {REQUESTS_MIN})) AS overdue,
                       count(*) FILTER (WHERE state = 'lost' AND changed_at > now() - interval '1 day') AS lost
                  -- The condition on the state only selects the index forge_hooks_not_stored.
                  FROM forge_hooks WHERE connection_id = f.connection_id AND state <> 'stored') AS h,
       -- The current time, if a server is running and lists the connection on time. Otherwise it is NULL, which makes
       -- both delays zero.
       LATERAL (SELECT CASE WHEN NOT f.paused AND f.next_listing_at > now() - interval '{LISTING_LATE_MAX_S} seconds'
                             AND EXISTS (SELECT FROM storage_leases WHERE expires_at > now())
                            THEN now() END AS now) AS served
 ORDER BY f.name
