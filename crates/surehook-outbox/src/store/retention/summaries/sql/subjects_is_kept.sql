-- Whether retention keeps the delivery `d` in the lane `l`. It agrees with compaction_is_needed_delivery.sql, but
-- examines one row. $3 is the time from which ended deliveries are kept.
(d.seq > l.done_seq
 OR (SELECT true FROM outbox_dlq AS q JOIN endpoints AS p ON p.endpoint_id = q.endpoint_id
      WHERE q.delivery_id = d.delivery_id AND p.state <> 'removed')
 OR l.updated_at >= $3 AND (SELECT true FROM outbox_attempts AS a
                             WHERE a.lane_id = d.lane_id AND a.seq = d.seq AND a.ends IS NOT NULL AND a.created_at >= $3
                             LIMIT 1))
