-- A query for the deliveries that outdate a push. `own` has the `endpoint_id`, `event_id` and `created_at` of the event
-- in question.
--
-- {EXAMINED_MAX}      How many of the newest events are examined, or ALL.
-- {LIMIT}             The most rows.
-- {COUNTED_DELIVERY}  The delivery by which event `newer` outdates older ones at the endpoint of `own`, if it has one
--                     (rule_counted_delivery.sql).
--
-- Returns rows of NewerDelivery, newest event first, and none if `own` is another kind of event. The events are sorted
-- before the join, so that their deliveries are read only until the limit is reached.
SELECT found.delivery_id, found.event_id, found.event_created_at, found.state = 'published' AS is_published,
       found.happened_at, found.tiebreak::bigint
  -- The push's repository and ref.
  FROM (SELECT aggregate_id, position_in_call,
               surehook_push_field(payload, 'ref') AS indexed_ref, outbox_push_ref(payload) AS ref
          FROM outbox_events
         WHERE event_id = own.event_id AND created_at = own.created_at AND event_type = 'RepositoryPushed'
         LIMIT 1) AS subject
 CROSS JOIN LATERAL (
       SELECT delivery_id, event_id, event_created_at, state, happened_at, tiebreak
         -- The newer pushes to that ref.
         FROM (SELECT e.event_id, e.created_at AS queued_since, e.created_at AS happened_at,
                      e.position_in_call AS tiebreak
                 FROM outbox_events AS e
                WHERE e.event_type = 'RepositoryPushed' AND e.created_at >= own.created_at
                  -- This is the expression of the index outbox_events_by_repository_ref.
                  AND (e.aggregate_id || ' ' || surehook_push_field(e.payload, 'ref')) COLLATE "C"
                      = subject.aggregate_id || ' ' || subject.indexed_ref
                  -- That index cuts long names, so those are also compared in full.
                  AND (length(subject.indexed_ref) < 500 OR outbox_push_ref(e.payload) = subject.ref)
                  -- The events of one call share their time, and are ordered by position.
                  AND (e.created_at > own.created_at OR e.position_in_call > subject.position_in_call)
                ORDER BY happened_at DESC, tiebreak DESC LIMIT {EXAMINED_MAX}) AS newer
        CROSS JOIN LATERAL ({COUNTED_DELIVERY}) AS counted
        ORDER BY happened_at DESC, tiebreak DESC LIMIT {LIMIT}) AS found
