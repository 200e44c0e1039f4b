-- Every replay counted a 409 response as delivered, even if the receiver had refused each earlier request. A delivery
-- that leaves its place in a lane now keeps the fact that it may have been received.

ALTER TABLE outbox_deliveries ADD COLUMN may_be_received boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN outbox_deliveries.may_be_received IS 'The receiver may have accepted this id without a recorded success. Set when the delivery becomes a dead letter, is skipped, or moves in a catch-up.';

-- For the stored dead letters, the attempts show it.
UPDATE outbox_deliveries AS d SET may_be_received = true
  FROM outbox_dlq AS q
 WHERE d.delivery_id = q.delivery_id
   AND (q.reason = 'crashed_worker' OR EXISTS (
        SELECT FROM outbox_attempts AS a
         WHERE a.lane_id = d.lane_id AND a.seq = d.seq
           AND (a.status_code IN (502, 504, 520, 524)
                OR a.outcome = 'unanswered'
                   AND (a.cause IN ('timeout', 'other') OR a.cause_code = 'connection_lost'))));
