-- Cancels the pending deliveries of removed endpoints.
--
-- $1  One endpoint, or NULL for all.
--
-- Returns the number of cancelled deliveries.
WITH chosen AS (
    -- Locked lanes are skipped, because waiting would block producers on the lanes that are already locked here.
    SELECT l.lane_id, l.last_seq - l.done_seq AS pending
      FROM endpoints AS e JOIN outbox_lanes AS l ON l.endpoint_id = e.endpoint_id
     WHERE e.state = 'removed' AND l.ready_at IS NOT NULL AND ($1::uuid IS NULL OR e.endpoint_id = $1)
     ORDER BY l.lane_id FOR UPDATE OF l SKIP LOCKED
), cancelled AS (
    -- A delivery is cancelled if the cursor passes it without a final attempt. The new epoch discards the results of
    -- the lane's current worker.
    UPDATE outbox_lanes AS l
       SET done_seq = l.last_seq, ready_at = NULL, leased_until = NULL, owner = NULL, epoch = l.epoch + 1, attempts = 0,
           strikes = 0, unanswered = 0, crashes = 0, may_have_arrived = false, first_tried_at = NULL, last_error = NULL,
           updated_at = now()
      FROM chosen WHERE l.lane_id = chosen.lane_id
)
SELECT coalesce(sum(pending), 0)::bigint FROM chosen
