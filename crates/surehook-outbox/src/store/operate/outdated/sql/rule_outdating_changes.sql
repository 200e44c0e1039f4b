-- A query for the deliveries that outdate an event of a pull request. `own` has the `endpoint_id`, `event_id` and
-- `created_at` of the event in question.
--
-- {EXAMINED_MAX}      How many of the newest events are examined, or ALL.
-- {LIMIT}             The most rows.
-- {COUNTED_DELIVERY}  The delivery by which event `newer` outdates older ones at the endpoint of `own`, if it has one
--                     (rule_counted_delivery.sql).
--
-- Returns rows of NewerDelivery, newest event first, and none if `own` is another kind of event. The events are sorted
-- before the join, so that their deliveries are read only until the limit is reached.
SELECT found.delivery_id, found.event_id, found.event_created_at, found.state = 'published' AS is_published,
       found.happened_at, (extract(epoch FROM found.tiebreak) * 1000000)::bigint AS tiebreak
  -- The change that the event reports.
  FROM (SELECT repository_id, ref, change, head_sha, updated_at, created_at
          FROM pull_request_changes WHERE event_id = own.event_id
         LIMIT 1) AS subject
 CROSS JOIN LATERAL (
       SELECT delivery_id, event_id, event_created_at, state, happened_at, tiebreak
         -- The newer changes of the pull request's head or state, by the forge's clock, because its events can arrive
         -- in any order.
         FROM (SELECT c.event_id, '-infinity'::timestamptz AS queued_since, c.updated_at AS happened_at,
                      c.created_at AS tiebreak
                 FROM pull_request_changes AS c
                WHERE c.repository_id = subject.repository_id AND c.ref = subject.ref
                  AND (c.updated_at, c.created_at) > (subject.updated_at, subject.created_at)
                  -- Every event of a draft or a closed pull request has a row, even a label, so those must differ from
                  -- `subject`.
                  AND CASE c.change WHEN 'closed' THEN subject.change <> 'closed'
                                    WHEN 'draft' THEN subject.change <> 'draft' OR c.head_sha <> subject.head_sha
                                    ELSE true END
                ORDER BY happened_at DESC, tiebreak DESC LIMIT {EXAMINED_MAX}) AS newer
        CROSS JOIN LATERAL ({COUNTED_DELIVERY}) AS counted
        ORDER BY happened_at DESC, tiebreak DESC LIMIT {LIMIT}) AS found
