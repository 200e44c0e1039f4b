-- Prepares a claimed lane for deliveries that move in front of its head. Changes no row if the claim is lost.
--
-- $1      The lane.
-- $2, $3  The epoch and the worker of the claim.
-- $4      The lane's `done_seq` at the claim.
-- $5      The positions of the deliveries that move.
-- $6      The position of the one that the receiver has accepted, or NULL if they are withheld.
UPDATE outbox_lanes
   -- The worker keeps the counts of the former head, and records them with its attempt.
   SET attempts = 0, strikes = 0, unanswered = 0,
       -- A mark on a pending delivery grows by one for each delivery that passes it.
       overtaken_seq = greatest(
           $6::bigint, overtaken_seq + (SELECT count(*) FROM unnest($5::bigint[]) AS moved
                                         WHERE overtaken_seq > done_seq AND overtaken_seq < moved)),
       uncertain_seq = uncertain_seq + (SELECT count(*) FROM unnest($5::bigint[]) AS moved
                                         WHERE uncertain_seq > done_seq AND uncertain_seq < moved)
 WHERE lane_id = $1 AND epoch = $2 AND owner = $3 AND done_seq = $4
