-- Finds dead letters that are outdated and not yet marked.
--
-- $1  How many of each endpoint's newest unmarked letters are checked.
--
-- {OUTDATED_AMONG}  The `letters` that an ended delivery outdates (rule_outdated_among.sql).
-- {BLOCKS_LANE}     Whether the dead letter `q` blocks its lane (dismiss.rs).
--
-- Returns up to 200 ids. The caller checks each again as a replay would.
WITH RECURSIVE dead AS (
    -- The endpoints with dead letters, by one index probe each. `cause` in the order selects outbox_dlq_counts.
    (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' ORDER BY endpoint_id, cause LIMIT 1)
    UNION ALL
    SELECT (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' AND endpoint_id > p.endpoint_id
             ORDER BY endpoint_id, cause LIMIT 1)
      FROM dead AS p WHERE p.endpoint_id IS NOT NULL
), letters AS (
    SELECT q.delivery_id, q.endpoint_id, q.event_id, q.event_created_at
      FROM dead AS f
     CROSS JOIN LATERAL (
           SELECT delivery_id, endpoint_id, ordering_key, event_id, event_created_at, event_type, lane_id, seq, reason
             FROM outbox_dlq
            -- BETWEEN selects outbox_dlq_of_endpoint. An equality would allow a scan of all dead letters by time.
            WHERE endpoint_id BETWEEN f.endpoint_id AND f.endpoint_id AND state = 'dead' AND NOT is_outdated
            ORDER BY endpoint_id DESC, failed_at DESC LIMIT $1) AS q
     WHERE outbox_is_repository_event(q.event_type)
       -- A letter that a restore has left is outdated from the start, so its mark would prevent any alert.
       AND q.reason <> 'outdated'
       -- A letter that blocks an ordered lane still needs an operator. An unordered lane has the event's id as its key.
       AND (q.ordering_key = q.event_id::text OR NOT {BLOCKS_LANE})
)
SELECT outdated_id FROM ({OUTDATED_AMONG}) AS outdated LIMIT 200
