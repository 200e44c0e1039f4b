-- Stores the newest event of each subject in a page, if it outdates a kept event. Idempotent.
--
-- {PAGE}              A query for events with their endpoints and subjects.
-- {COUNTED_DELIVERY}  The delivery by which event `newer` outdates older ones at the endpoint of `own`, if it has one
--                     (rule_counted_delivery.sql).
INSERT INTO outbox_expired_subjects AS s (subject_hash, endpoint_id, happened_at, tiebreak, lasting_state, event_id,
                                          event_created_at, delivery_id, is_published)
SELECT DISTINCT ON (newer.subject_hash, own.endpoint_id)
       newer.subject_hash, own.endpoint_id, newer.happened_at, newer.tiebreak, newer.lasting_state, newer.event_id,
       counted.event_created_at, counted.delivery_id, counted.state = 'published'
  -- Step 1: leave out the events that follow no kept one, or precede the stored one. OFFSET 0 does that first.
  FROM (SELECT event_id, endpoint_id, event_type, queued_since, subject_hash, happened_at, tiebreak, lasting_state
          FROM ({PAGE} OFFSET 0) AS page
         WHERE (SELECT true FROM outbox_kept_events AS k
                 WHERE k.subject_hash = page.subject_hash AND k.endpoint_id = page.endpoint_id
                   AND (k.happened_at, k.tiebreak) < (page.happened_at, page.tiebreak) LIMIT 1)
           AND (SELECT (k.happened_at, k.tiebreak) < (page.happened_at, page.tiebreak) FROM outbox_expired_subjects AS k
                 WHERE k.subject_hash = page.subject_hash AND k.endpoint_id = page.endpoint_id) IS NOT FALSE
        OFFSET 0) AS newer
 -- Step 2: apply the rule.
 CROSS JOIN LATERAL (SELECT newer.endpoint_id) AS own
 CROSS JOIN LATERAL ({COUNTED_DELIVERY}) AS counted
 -- No forge sends an application's event that `never` has withheld.
 WHERE counted.state = 'published' OR outbox_is_repository_event(newer.event_type)
 ORDER BY newer.subject_hash, own.endpoint_id, newer.happened_at DESC, newer.tiebreak DESC
    ON CONFLICT (subject_hash, endpoint_id) DO UPDATE
   SET happened_at = excluded.happened_at, tiebreak = excluded.tiebreak, lasting_state = excluded.lasting_state,
       event_id = excluded.event_id, event_created_at = excluded.event_created_at, delivery_id = excluded.delivery_id,
       is_published = excluded.is_published
 WHERE (excluded.happened_at, excluded.tiebreak) > (s.happened_at, s.tiebreak)
