-- A query for the events from $1 to $2, once for each endpoint that keeps an event with the same subject.
--
-- {SCOPE}    The scope of the event `e`.
-- {SUBJECT}  A subject query for any kind of event `e` (expired.rs).
SELECT e.event_id, own.endpoint_id, e.event_type, e.created_at AS queued_since, subject.subject_hash,
       subject.happened_at, subject.tiebreak, subject.lasting_state
  -- Each OFFSET 0 keeps a step apart, so that a payload is parsed once, and only in the scope of a kept event.
  FROM (SELECT event_id, event_type, aggregate_id, ordering_key, payload, created_at, position_in_call
          FROM outbox_events AS e
         -- The position selects the index outbox_events_by_time.
         WHERE position_in_call >= 0 AND created_at >= $1 AND created_at < $2
           AND (SELECT true FROM outbox_kept_events WHERE scope = {SCOPE} LIMIT 1)
        OFFSET 0) AS e
 CROSS JOIN LATERAL ({SUBJECT} OFFSET 0) AS subject (subject_hash, happened_at, tiebreak, lasting_state)
 -- Finds each endpoint by one index probe, because a paused one can keep thousands of pushes to a ref.
 CROSS JOIN LATERAL (
       WITH RECURSIVE keeping AS (
           (SELECT endpoint_id FROM outbox_kept_events WHERE subject_hash = subject.subject_hash
             ORDER BY endpoint_id LIMIT 1)
           UNION ALL
           SELECT (SELECT endpoint_id FROM outbox_kept_events
                    WHERE subject_hash = subject.subject_hash AND endpoint_id > k.endpoint_id
                    ORDER BY endpoint_id LIMIT 1)
             FROM keeping AS k WHERE k.endpoint_id IS NOT NULL)
       SELECT endpoint_id FROM keeping WHERE endpoint_id IS NOT NULL) AS own
