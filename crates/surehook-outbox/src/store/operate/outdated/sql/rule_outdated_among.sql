-- A query for those of many deliveries that are outdated. It finds the newest delivery once for each endpoint and
-- subject, so the dead letters of a busy branch do not each examine the pushes after them.
--
-- {ASKED}                 A query for the `delivery_id`, `endpoint_id`, `event_id` and `event_created_at` of each.
-- {SUBJECT}               A subject query for a push or an event of a pull request (expired.rs).
-- {OUTDATING_DELIVERIES}  The newest delivery that outdates `own`, if there is one (OutdatedRule::outdating_deliveries).
--
-- Returns the `outdated_id` of each such delivery, and the NewerDelivery.
SELECT member.delivery_id AS outdated_id, newest.delivery_id, newest.event_id, newest.event_created_at, newest.is_published
  -- 1. Group by subject. The same events outdate those with the same lasting state, so the oldest asks for all.
  --    Expired events are kept apart, because only a stored one is compared with the summary of expired subjects.
  FROM (SELECT asked.endpoint_id, array_agg(asked.delivery_id) AS delivery_ids,
               array_agg(subject.happened_at) AS times, array_agg(subject.tiebreak::bigint) AS tiebreaks,
               (array_agg(asked.event_id ORDER BY subject.happened_at, subject.tiebreak, asked.delivery_id))[1] AS event_id,
               (array_agg(asked.event_created_at ORDER BY subject.happened_at, subject.tiebreak, asked.delivery_id))[1]
                   AS created_at
          FROM ({ASKED}) AS asked
          -- A pull request's change outlives its event. LIMIT 1 keeps this a lookup.
          LEFT JOIN LATERAL (SELECT event_type, aggregate_id, payload, created_at, position_in_call FROM outbox_events
                              WHERE event_id = asked.event_id AND created_at = asked.event_created_at
                              LIMIT 1) AS stored ON true
         CROSS JOIN LATERAL (SELECT asked.event_id, stored.event_type, stored.aggregate_id, stored.payload,
                                    stored.created_at, stored.position_in_call) AS e
         CROSS JOIN LATERAL ({SUBJECT} LIMIT 1) AS subject (subject_hash, happened_at, tiebreak, lasting_state)
         WHERE subject.subject_hash IS NOT NULL
         GROUP BY asked.endpoint_id, subject.subject_hash, subject.lasting_state, stored.created_at IS NULL) AS own
 -- 2. Find the newest delivery that counts.
 CROSS JOIN LATERAL ({OUTDATING_DELIVERIES}) AS newest
 -- 3. It outdates the members before it. Arrays avoid a join, which could be planned as a scan for each subject.
 CROSS JOIN LATERAL unnest(own.delivery_ids, own.times, own.tiebreaks) AS member (delivery_id, happened_at, tiebreak)
 WHERE (member.happened_at, member.tiebreak) < (newest.happened_at, newest.tiebreak)
