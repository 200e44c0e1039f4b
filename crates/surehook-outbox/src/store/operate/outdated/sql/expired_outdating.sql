-- A query for the expired delivery that outdates an event. `own` has the `endpoint_id`, `event_id` and `created_at` of
-- the event in question.
--
-- {SUBJECT}  A subject query for the event `e` (expired.rs).
--
-- Returns at most one NewerDelivery. Each LIMIT 1 keeps its subquery a lookup.
SELECT newest.delivery_id, newest.event_id, newest.event_created_at, newest.is_published,
       newest.happened_at, newest.tiebreak
  FROM (SELECT event_id, event_type, aggregate_id, ordering_key, payload, created_at, position_in_call
          FROM outbox_events
         -- The table is usually empty, and no event is read then.
         WHERE EXISTS (SELECT FROM outbox_expired_subjects) AND event_id = own.event_id AND created_at = own.created_at
         LIMIT 1) AS e
 CROSS JOIN LATERAL ({SUBJECT} LIMIT 1) AS subject (subject_hash, happened_at, tiebreak, lasting_state)
 CROSS JOIN LATERAL (SELECT s.delivery_id, s.event_id, s.event_created_at, s.is_published, s.happened_at, s.tiebreak
                       FROM outbox_expired_subjects AS s
                      WHERE s.subject_hash = subject.subject_hash AND s.endpoint_id = own.endpoint_id
                        AND (s.happened_at, s.tiebreak) > (subject.happened_at, subject.tiebreak)
                        AND (s.lasting_state = subject.lasting_state) IS NOT TRUE
                      LIMIT 1) AS newest
