-- Sorts the pending deliveries of some lanes by their events. It appends the deliveries again, and moves the cursor
-- past the old rows; outbox_status shows only the last row of a delivery.
--
-- $1  The lanes, which the caller has locked.
WITH pending AS MATERIALIZED (
    -- Rank each lane's pending deliveries by position and by event, once for all later steps.
    SELECT l.lane_id, l.last_seq, d.delivery_id, d.event_id, d.event_created_at, d.webhook_name, d.aggregate_id,
           d.has_new_id, e.place, d.may_be_received OR lost.may_have_sent AS may_be_received,
           -- Subscribers and stale alerts take a replay for a possible repeat. An endpoint that withholds webhooks is
           -- exempt from that, because it sends every replay.
           d.replay OR lost.may_have_sent
               AND (SELECT outbox_sends_every_event(send) FROM endpoints WHERE endpoint_id = l.endpoint_id) AS replay,
           l.last_seq - l.done_seq AS lane_length,
           d.seq - l.done_seq AS old_rank,
           row_number() OVER (PARTITION BY l.lane_id ORDER BY d.event_created_at, e.position_in_call, d.seq) AS new_rank
      FROM outbox_lanes AS l
     -- OFFSET 0 and LIMIT 1 keep these joins index lookups for each lane and delivery.
     CROSS JOIN LATERAL (SELECT seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, replay,
                                has_new_id, may_be_received
                           FROM outbox_deliveries WHERE lane_id = l.lane_id AND seq > l.done_seq OFFSET 0) AS d
     -- The lane forgets its lost claims and responses when the delivery moves.
     CROSS JOIN LATERAL (SELECT l.owner IS NOT NULL OR d.seq <= coalesce(l.uncertain_seq, 0)
                                OR d.seq = l.done_seq + 1 AND l.may_have_arrived AS may_have_sent) AS lost
      LEFT JOIN LATERAL (SELECT ctid AS place, position_in_call FROM outbox_events
                          WHERE event_id = d.event_id AND created_at = d.event_created_at LIMIT 1) AS e ON true
     -- Skip lanes that are idle or blocked, or can have a request in flight.
     WHERE l.lane_id = ANY ($1) AND l.ready_at < 'infinity' AND (l.leased_until > clock_timestamp()) IS NOT TRUE
), unsorted AS MATERIALIZED (
    -- The lanes whose order changes. One that lacks a delivery's row is left alone, because its copy would have a gap.
    SELECT lane_id, lane_length FROM pending
     GROUP BY lane_id, lane_length HAVING bool_or(old_rank <> new_rank) AND count(*) = lane_length
), appended AS (
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name,
                                   aggregate_id, replay, has_new_id, may_be_received, created_at)
    SELECT lane_id, last_seq + new_rank, delivery_id, event_id, event_created_at, place, webhook_name,
           aggregate_id, replay, has_new_id, may_be_received, (SELECT clock_timestamp())
      FROM pending JOIN unsorted USING (lane_id)
)
-- The new head starts with no attempts. The new epoch discards the results of a worker whose lease has expired.
UPDATE outbox_lanes AS l
   SET done_seq = l.last_seq, last_seq = l.last_seq + u.lane_length, ready_at = clock_timestamp(),
       leased_until = NULL, owner = NULL, epoch = l.epoch + 1, attempts = 0, strikes = 0, unanswered = 0, crashes = 0,
       may_have_arrived = false, first_tried_at = NULL, last_error = NULL, updated_at = clock_timestamp()
  FROM unsorted AS u WHERE l.lane_id = u.lane_id
