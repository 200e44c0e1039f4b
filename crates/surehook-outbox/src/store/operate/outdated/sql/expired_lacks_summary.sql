-- A query that has a row if retention may have removed an event that outdates `own`, without storing a summary. `own`
-- has an `endpoint_id` and an `event_id`.
--
-- {SUBJECT}  A subject query for the kinds of event `e` that count (expired.rs).
SELECT true FROM outbox_retention AS r
 CROSS JOIN LATERAL (SELECT event_id, event_type, aggregate_id, ordering_key, payload, created_at, position_in_call
                       FROM outbox_events
                      WHERE event_id = own.event_id AND created_at < greatest(r.events_read_until, r.unsummarized_until)
                      LIMIT 1) AS e
 CROSS JOIN LATERAL ({SUBJECT} LIMIT 1) AS subject (subject_hash, happened_at, tiebreak, lasting_state)
 WHERE subject.subject_hash IS NOT NULL
   -- Either the summary has failed, or the delivery has expired and only awaits the compaction of its week.
   AND (e.created_at < r.unsummarized_until
        OR outbox_is_repository_event(e.event_type)
           AND NOT EXISTS (SELECT FROM outbox_kept_events WHERE event_id = e.event_id AND endpoint_id = own.endpoint_id))
   -- Nothing has overtaken the first delivery of an event while it blocks an ordered lane.
   AND NOT EXISTS (SELECT FROM outbox_deliveries AS d JOIN outbox_lanes AS l ON l.lane_id = d.lane_id
                    WHERE d.event_id = e.event_id AND d.created_at = e.created_at AND l.endpoint_id = own.endpoint_id
                      AND d.seq > l.done_seq AND l.ordering_key <> e.event_id::text)
