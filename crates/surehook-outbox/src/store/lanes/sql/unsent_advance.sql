-- Advances a locked lane over the unsent deliveries at its front.
--
-- $1  The lane.
-- $2  The positions that they had before they moved there.
--
-- If the former head is not among them, it keeps its counts and the time of its next attempt.
UPDATE outbox_lanes AS l
   SET done_seq = l.done_seq + cardinality($2::bigint[]), epoch = l.epoch + 1, updated_at = clock_timestamp(),
       ready_at = CASE WHEN head.is_kept THEN l.ready_at
                       WHEN l.done_seq + cardinality($2::bigint[]) < l.last_seq THEN clock_timestamp() END,
       attempts = CASE WHEN head.is_kept THEN l.attempts ELSE 0 END,
       strikes = CASE WHEN head.is_kept THEN l.strikes ELSE 0 END,
       unanswered = CASE WHEN head.is_kept THEN l.unanswered ELSE 0 END,
       crashes = CASE WHEN head.is_kept THEN l.crashes ELSE 0 END,
       may_have_arrived = head.is_kept AND l.may_have_arrived,
       first_tried_at = CASE WHEN head.is_kept THEN l.first_tried_at END,
       last_error = CASE WHEN head.is_kept THEN l.last_error END,
       -- A mark on a pending delivery grows by one for each delivery that has passed it.
       uncertain_seq = l.uncertain_seq + (SELECT count(*) FROM unnest($2::bigint[]) AS moved
                                           WHERE l.uncertain_seq > l.done_seq AND l.uncertain_seq < moved)
  FROM (SELECT done_seq + 1 <> ALL ($2::bigint[]) AS is_kept FROM outbox_lanes WHERE lane_id = $1) AS head
 WHERE l.lane_id = $1
