-- Appends an endpoint's dead letters of application events to their lanes, all at once. A long outage leaves thousands.
--
-- $1  The endpoint.
-- $2  The lanes, which the caller has locked.
-- $3  Whether to include those that an operator has skipped.
--
-- {IS_BUILT_IN}  Whether `e` is a push, a forge's event or one of surehook's own (scoped_events.rs).
--
-- Affects one row for each replayed letter.
WITH letters AS (
    -- Mark the letters. The caller replays the others with checks: those in a blocked lane, whose `ready_at` is
    -- infinity, and those of built-in events, which can be outdated.
    UPDATE outbox_dlq AS e SET state = 'replaying', replays = e.replays + 1, updated_at = clock_timestamp()
      FROM unnest($2::bigint[]) AS locked (lane_id) JOIN outbox_lanes AS l USING (lane_id)
     WHERE e.endpoint_id = $1 AND e.state = 'dead' AND e.body IS NOT NULL
       AND ($3 OR e.replays_at_skip IS DISTINCT FROM e.replays)
       AND e.lane_id = l.lane_id AND l.ready_at IS DISTINCT FROM 'infinity' AND NOT {IS_BUILT_IN}
    RETURNING e.lane_id, l.last_seq, e.seq, e.delivery_id, e.event_id, e.event_created_at, e.webhook_name,
              e.aggregate_id
), extended AS (
    -- Advance the ends of the lanes, and make idle lanes due.
    UPDATE outbox_lanes AS l
       SET last_seq = l.last_seq + added.letters, ready_at = coalesce(l.ready_at, clock_timestamp())
      FROM (SELECT lane_id, count(*) AS letters FROM letters GROUP BY lane_id) AS added
     WHERE l.lane_id = added.lane_id
)
-- Number the replays from each lane's old end, in the order of their events.
INSERT INTO outbox_deliveries
       (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, replay, created_at)
SELECT lane_id, last_seq + row_number() OVER (PARTITION BY lane_id ORDER BY event_created_at, seq),
       delivery_id, event_id, event_created_at, webhook_name, aggregate_id, true, (SELECT clock_timestamp())
  FROM letters
