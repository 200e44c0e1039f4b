-- Adds a page of events to outbox_kept_events, if they have a subject. Idempotent.
--
-- {KEPT}     A query for the `endpoint_id`, `event_id` and `event_created_at` of the page's kept deliveries or letters.
-- {SCOPE}    The scope of the event `e`.
-- {SUBJECT}  A subject query for any kind of event `e` (expired.rs).
INSERT INTO outbox_kept_events (event_id, endpoint_id, event_type, event_created_at, scope, subject_hash, happened_at,
                                tiebreak, lasting_state)
SELECT e.event_id, kept.endpoint_id, e.event_type, e.created_at, {SCOPE}, subject_hash, happened_at, tiebreak,
       lasting_state
  FROM ({KEPT}) AS kept
 -- LIMIT 1 keeps this a lookup, and OFFSET 0 parses each payload once.
 CROSS JOIN LATERAL (SELECT event_id, event_type, aggregate_id, ordering_key, payload, created_at, position_in_call
                       FROM outbox_events WHERE event_id = kept.event_id AND created_at = kept.event_created_at
                      LIMIT 1) AS e
 CROSS JOIN LATERAL ({SUBJECT} OFFSET 0) AS subject (subject_hash, happened_at, tiebreak, lasting_state)
 WHERE subject_hash IS NOT NULL
    ON CONFLICT DO NOTHING
