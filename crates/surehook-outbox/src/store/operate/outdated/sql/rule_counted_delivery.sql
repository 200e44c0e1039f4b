-- A query for the delivery by which the event `newer` outdates older ones at the endpoint `own.endpoint_id`. `newer`
-- has an `event_id`, and a time `queued_since` before which it has no deliveries, which skips older partitions.
--
-- {COUNTS_PENDING}  Whether a pending delivery counts (Counted::counts_pending).
-- {NEEDS_NO_BUILD}  Whether `newer` is known to need no build at the endpoint (OutdatedRule::needs_no_build).
--
-- Returns at most one row, whose `state` is `published`, `withheld` or `pending`. It prefers a published delivery.
SELECT delivery_id, event_created_at, state
  FROM (SELECT d.delivery_id, d.event_created_at, d.seq, bool_or(a.is_withheld) OVER () AS was_event_withheld,
               -- NULL if the delivery has failed, or was skipped by an operator. A dead letter that blocks its lane is
               -- after the cursor, but is not pending.
               CASE WHEN a.is_published THEN 'published'
                    WHEN a.is_withheld THEN 'withheld'
                    WHEN d.seq > l.done_seq AND (l.ready_at < 'infinity' OR NOT a.has_ended) THEN 'pending' END AS state
          FROM outbox_deliveries AS d
         -- IS NOT DISTINCT FROM cannot use an index, so the lane is found by its id. LIMIT 1 keeps that a lookup.
         CROSS JOIN LATERAL (SELECT lane_id, done_seq, ready_at FROM outbox_lanes
                              WHERE lane_id = d.lane_id AND endpoint_id IS NOT DISTINCT FROM own.endpoint_id
                              LIMIT 1) AS l
         CROSS JOIN LATERAL (SELECT count(*) > 0 AS has_ended, bool_or(ends = 'published') AS is_published,
                                    bool_or(outbox_is_withheld(ends, cause_code, worker)) AS is_withheld
                               FROM outbox_attempts
                              WHERE lane_id = l.lane_id AND seq = d.seq AND ends IS NOT NULL
                                AND created_at >= d.created_at) AS a
         WHERE d.event_id = newer.event_id AND d.created_at >= newer.queued_since) AS delivery
 WHERE (state IN ('published', 'withheld') OR state = 'pending' AND {COUNTS_PENDING})
   -- An event with a withheld webhook does not count at all if it needs no build.
   AND (was_event_withheld AND {NEEDS_NO_BUILD}) IS NOT TRUE
 ORDER BY state = 'published' DESC, seq DESC LIMIT 1
