-- The interval for which the head of lane `l` has waited for the retries of the 100 deliveries before it. A backlog can
-- grow through failures although each delivery succeeds within a minute.
--
-- `l` needs `lane_id`, `done_seq` and `first_tried_at`. The result is 0 until the head has been tried.
(SELECT coalesce(sum(earlier.waited), interval '0')
   FROM (SELECT created_at FROM outbox_deliveries
          WHERE lane_id = l.lane_id AND seq = l.done_seq + 1 AND created_at < l.first_tried_at LIMIT 1) AS head,
        -- The time between each earlier delivery's first and last attempt, as far as the head was already queued.
        LATERAL (SELECT max(started_at) - greatest(min(started_at), head.created_at) AS waited FROM outbox_attempts
                  WHERE lane_id = l.lane_id AND seq BETWEEN l.done_seq - 99 AND l.done_seq
                  GROUP BY seq HAVING max(started_at) > head.created_at) AS earlier
  -- A longer failure has had its own alert.
  WHERE earlier.waited < interval '65 seconds')
