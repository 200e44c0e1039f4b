-- Parks lanes that have pending deliveries, unless they are blocked or their endpoint is exempt.
--
-- $1, $2  The lanes, and the aggregate that each waits for.
-- $3      Whether their pending deliveries are those of the backup.
UPDATE outbox_lanes AS l
   SET parked_for = u.aggregate_id, ready_at = 'infinity',
       parked_seq = CASE WHEN $3 THEN l.last_seq ELSE coalesce(l.parked_seq, 0) END,
       -- The new epoch ends a claim, whose worker may have sent any pending delivery.
       owner = NULL, leased_until = NULL, epoch = l.epoch + 1,
       may_have_arrived = l.may_have_arrived OR l.owner IS NOT NULL,
       uncertain_seq = CASE WHEN l.owner IS NOT NULL THEN l.last_seq ELSE l.uncertain_seq END
  FROM unnest($1::bigint[], $2::text[]) AS u (lane_id, aggregate_id), endpoints AS e
 WHERE l.lane_id = u.lane_id AND (l.ready_at < 'infinity' OR l.ready_at IS NOT NULL AND l.parked_for IS NOT NULL)
   -- A lane with a slash in its key has no pushes. Early releases relayed a forge's events there, which must not be overtaken.
   AND strpos(l.ordering_key, '/') = 0
   AND e.endpoint_id = l.endpoint_id AND e.on_dead <> 'block' AND e.state <> 'removed'
   AND outbox_sends_every_event(e.send)
