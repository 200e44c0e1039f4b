-- Deletes the rows of outbox_kept_events whose endpoint has no kept delivery of the event any more.
--
-- $1, $2  The page: the events with $1 < id <= $2.
-- $3      Deliveries that ended at or after this time are kept.
--
-- {IS_KEPT}  subjects_is_kept.sql
DELETE FROM outbox_kept_events AS k
 WHERE k.event_id > $1 AND k.event_id <= $2
   AND (SELECT true
          FROM (SELECT lane_id, seq, delivery_id FROM outbox_deliveries
                 WHERE event_id = k.event_id AND created_at >= k.event_created_at OFFSET 0) AS d
         CROSS JOIN LATERAL (SELECT endpoint_id, done_seq, updated_at FROM outbox_lanes
                              WHERE lane_id = d.lane_id LIMIT 1) AS l
         WHERE l.endpoint_id = k.endpoint_id AND {IS_KEPT} LIMIT 1) IS NULL
