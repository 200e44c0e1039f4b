-- Finds the first of a ref's pushes that has a delivery to an endpoint, and the last that the endpoint has accepted.
-- Returns their numbers as text.
--
-- $1, $2, $3  The repository, the earliest time and the ref.
-- $4          The endpoint.
--
-- {IS_PUSH_TO_REF}    The event is a push to that ref. See builds/sql/events.rs.
-- {FIRST_PUSHES_MAX}  The most pushes to consider.

SELECT min(pushed.padded_sequence), max(pushed.padded_sequence) FILTER (WHERE s.status = 'published')
  FROM (SELECT event_id, padded_sequence FROM surehook_push_events WHERE {IS_PUSH_TO_REF}
         ORDER BY created_at DESC LIMIT {FIRST_PUSHES_MAX}) AS pushed
 -- OFFSET 0 keeps this one lookup for each event.
 CROSS JOIN LATERAL (SELECT endpoint_id, status FROM outbox_status WHERE event_id = pushed.event_id OFFSET 0) AS s
 WHERE s.endpoint_id = $4
