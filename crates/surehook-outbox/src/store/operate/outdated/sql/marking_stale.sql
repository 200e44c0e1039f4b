-- Finds dead letters that are marked as outdated, although no newer event counts any more. That happens if the newer
-- event was withheld, and then turns out to need no build.
--
-- $1  How many of each endpoint's newest marked letters are checked.
--
-- {OUTDATED_AMONG}  The `letters` that an ended delivery outdates (rule_outdated_among.sql).
--
-- Returns up to 200 ids. The caller checks each again as a replay would.
WITH letters AS (
    SELECT q.delivery_id, q.endpoint_id, q.event_id, q.event_created_at
      FROM endpoints AS p
     CROSS JOIN LATERAL (
           SELECT delivery_id, endpoint_id, event_id, event_created_at FROM outbox_dlq
            -- BETWEEN selects outbox_dlq_of_endpoint. An equality would allow a scan of all dead letters by time.
            WHERE endpoint_id BETWEEN p.endpoint_id AND p.endpoint_id AND state = 'dead' AND is_outdated
              -- The event that has outdated an older letter may have expired.
              AND NOT may_be_outdated AND (event_created_at < (SELECT removed_until FROM outbox_retention)) IS NOT TRUE
            ORDER BY endpoint_id DESC, failed_at DESC LIMIT $1) AS q
     WHERE p.expect_status IS NOT NULL AND p.state <> 'removed'
)
SELECT delivery_id FROM letters EXCEPT SELECT outdated_id FROM ({OUTDATED_AMONG}) AS outdated LIMIT 200
