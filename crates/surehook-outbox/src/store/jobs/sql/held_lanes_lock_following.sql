-- Locks the short held lanes that can share a backfill's step with a lane that is already locked. Their producers wait
-- while the step scans their events, so the number of those events is limited.
--
-- $1  The endpoint.
-- $2  The lane that is already locked.
-- $3  The most events, missing or not, in that lane and the returned ones together. It also limits the lanes.
-- $4  The start of the backfill's range.
--
-- {COLUMNS}  The columns of a Lane.
--
-- Returns the further lanes by id. It returns none if lane $2 alone has more than $3 events.
WITH candidates AS MATERIALIZED (
    -- Step 1: list the held lanes from $2 on, once and without locking them. A lane's events count from $4, or from the
    -- start of its hold if that is earlier.
    SELECT lane_id, ordering_key, least($4::timestamptz, held_since) AS since FROM outbox_lanes
     -- This means `endpoint_id = $1 AND lane_id >= $2`, in a form that selects the index outbox_lanes_held. An equality
     -- would allow a scan of all lanes by id, which passes every lane that is already released.
     WHERE (endpoint_id, lane_id) >= ($1::uuid, $2::bigint) AND endpoint_id <= $1 AND held_since IS NOT NULL
     ORDER BY endpoint_id, lane_id LIMIT $3::bigint
), overflow AS MATERIALIZED (
    -- Step 2: go through their events, lane by lane, and find the lane of event number $3 + 1, if there is one. The
    -- inner ORDER BY makes a sort of the events unnecessary, so the scan stops at that event.
    SELECT c.lane_id FROM (SELECT lane_id, ordering_key, since FROM candidates ORDER BY lane_id) AS c
     -- The index entries that fill.sql reads, in outbox_events_by_aggregate and outbox_events_by_key. now() excludes
     -- future partitions, and OFFSET 0 keeps this a separate search for each lane.
     CROSS JOIN LATERAL (
               SELECT FROM outbox_events AS e
                WHERE e.aggregate_id = c.ordering_key AND e.created_at BETWEEN c.since AND now()
               UNION ALL
               SELECT FROM outbox_events AS e
                WHERE e.ordering_key = c.ordering_key AND e.ordering_key <> e.aggregate_id
                  AND e.created_at BETWEEN c.since AND now()
               OFFSET 0) AS e
     ORDER BY c.lane_id OFFSET $3 LIMIT 1
)
-- Step 3: lock the lanes before that one, and skip those that another transaction has locked.
SELECT {COLUMNS} FROM candidates AS c
 CROSS JOIN LATERAL (SELECT lane_id, ordering_key, last_seq, held_since FROM outbox_lanes
                      WHERE endpoint_id = $1 AND lane_id = c.lane_id AND held_since IS NOT NULL
                        FOR UPDATE SKIP LOCKED) AS l
 -- Without an overflow the comparison is NULL, and every lane after $2 qualifies.
 WHERE c.lane_id > $2 AND (c.lane_id < (SELECT lane_id FROM overflow)) IS NOT FALSE
 ORDER BY c.lane_id
