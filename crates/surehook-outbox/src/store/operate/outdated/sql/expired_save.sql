-- Stores the newest expired event of each subject that counts at each endpoint, and deletes the rows that no stored
-- event needs any more. Idempotent.
--
-- $1  The end of the expired partitions. Their pins must have been saved.
--
-- {SUBJECT}           A subject query for any kind of event `e` (expired.rs).
-- {COUNTED_DELIVERY}  The delivery by which event `newer` outdates older ones at the endpoint of `own`, if it has one
--                     (rule_counted_delivery.sql).
WITH expired AS MATERIALIZED (
    -- Step 1: find the subjects. Without a pin, no older event stays, and nothing is read.
    SELECT e.event_id, e.event_type, e.created_at AS queued_since, subject_hash, happened_at, tiebreak, lasting_state
      FROM (SELECT event_id, event_type, aggregate_id, ordering_key, payload, created_at, position_in_call
              FROM outbox_events
             WHERE EXISTS (SELECT FROM outbox_retention_pins) AND created_at < $1
               -- Other events are compared only within an ordered lane, where only a dead letter is overtaken.
               AND (outbox_is_repository_event(event_type)
                    OR ordering_key IN (SELECT DISTINCT ordering_key FROM outbox_dlq WHERE event_created_at < $1))
            OFFSET 0) AS e
     -- OFFSET 0 parses each payload once.
     CROSS JOIN LATERAL ({SUBJECT} OFFSET 0) AS subject (subject_hash, happened_at, tiebreak, lasting_state)
     WHERE subject_hash IS NOT NULL
), forgotten AS (
    -- Step 2: delete the subjects without an old event. After the retention period was extended, such an event can be
    -- in a partition that step 1 has not read.
    DELETE FROM outbox_expired_subjects AS s
     WHERE NOT EXISTS (SELECT FROM expired WHERE subject_hash = s.subject_hash)
       AND s.event_created_at < (SELECT min(starts_at) FROM outbox_partitions
                                  WHERE parent = 'outbox_events' AND ends_at > $1)
)
-- Step 3: apply the rule to each event, at each endpoint that has a delivery of it.
INSERT INTO outbox_expired_subjects AS s (subject_hash, endpoint_id, happened_at, tiebreak, lasting_state, event_id,
                                          event_created_at, delivery_id, is_published)
SELECT DISTINCT ON (newer.subject_hash, own.endpoint_id)
       newer.subject_hash, own.endpoint_id, newer.happened_at, newer.tiebreak, newer.lasting_state, newer.event_id,
       counted.event_created_at, counted.delivery_id, counted.state = 'published'
  FROM expired AS newer
 CROSS JOIN LATERAL (SELECT DISTINCT (SELECT endpoint_id FROM outbox_lanes WHERE lane_id = d.lane_id LIMIT 1)
                       FROM outbox_deliveries AS d WHERE d.event_id = newer.event_id) AS own (endpoint_id)
 CROSS JOIN LATERAL ({COUNTED_DELIVERY}) AS counted
 -- No forge sends an application's event that `never` has withheld.
 WHERE counted.state = 'published' OR outbox_is_repository_event(newer.event_type)
 ORDER BY newer.subject_hash, own.endpoint_id, newer.happened_at DESC, newer.tiebreak DESC
    ON CONFLICT (subject_hash, endpoint_id) DO UPDATE
   SET happened_at = excluded.happened_at, tiebreak = excluded.tiebreak, lasting_state = excluded.lasting_state,
       event_id = excluded.event_id, event_created_at = excluded.event_created_at, delivery_id = excluded.delivery_id,
       is_published = excluded.is_published
 WHERE (excluded.happened_at, excluded.tiebreak) > (s.happened_at, s.tiebreak)
