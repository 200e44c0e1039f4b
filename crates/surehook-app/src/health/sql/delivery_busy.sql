-- A value for {CHOSEN} in delivery_endpoints.sql: the endpoints that have work or a fault. It runs every few seconds, so
-- it makes no lookup for an idle one.
WITH RECURSIVE busy AS (
    -- `busy`, `dead` and `replaying` list the endpoints that have such rows, and a final NULL. Each step jumps to the
    -- next endpoint in the index that has its order: outbox_lanes_ready, outbox_dlq_counts or outbox_dlq_replaying.
    (SELECT endpoint_id FROM outbox_lanes WHERE ready_at IS NOT NULL ORDER BY endpoint_id, ready_at LIMIT 1)
    UNION ALL
    SELECT (SELECT endpoint_id FROM outbox_lanes WHERE ready_at IS NOT NULL AND endpoint_id > p.endpoint_id
             ORDER BY endpoint_id, ready_at LIMIT 1)
      FROM busy AS p WHERE p.endpoint_id IS NOT NULL
), dead AS (
    (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' ORDER BY endpoint_id, cause LIMIT 1)
    UNION ALL
    SELECT (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' AND endpoint_id > p.endpoint_id
             ORDER BY endpoint_id, cause LIMIT 1)
      FROM dead AS p WHERE p.endpoint_id IS NOT NULL
), replaying AS (
    (SELECT endpoint_id FROM outbox_dlq WHERE state = 'replaying' ORDER BY endpoint_id LIMIT 1)
    UNION ALL
    SELECT (SELECT endpoint_id FROM outbox_dlq WHERE state = 'replaying' AND endpoint_id > p.endpoint_id
             ORDER BY endpoint_id LIMIT 1)
      FROM replaying AS p WHERE p.endpoint_id IS NOT NULL
)
SELECT endpoint_id, 0, false FROM (
    SELECT endpoint_id FROM busy
    UNION SELECT endpoint_id FROM staged
    UNION SELECT endpoint_id FROM endpoints WHERE paused_by IN ('gone', 'disabled') AND owner IS NULL
    UNION SELECT endpoint_id
            FROM (SELECT endpoint_id FROM dead UNION SELECT endpoint_id FROM replaying
                  UNION SELECT endpoint_id FROM outbox_windows WHERE opened_at IS NOT NULL) AS faulty
           WHERE (SELECT owner IS NULL FROM endpoints WHERE endpoint_id = faulty.endpoint_id)) AS found
