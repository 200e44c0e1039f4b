-- Lists the latest delivery of each webhook that an event has at an endpoint.
--
-- $1  The endpoint.
-- $2  The event.
--
-- Returns an EventWebhook for each, in the order of their lane.
SELECT s.delivery_id, s.status, s.is_redelivery, a.created_at AS ended_at,
       coalesce(a.response_headers, '') AS response_headers,
       outbox_end_reason(a.ends, a.cause_code, a.worker, a.error) AS end_reason
  FROM (SELECT DISTINCT ON (webhook_name) delivery_id, status, is_redelivery, lane_id, seq
          FROM (SELECT lane_id, seq, replay OR has_new_id AS is_redelivery FROM outbox_deliveries
                 WHERE event_id = $2) AS d,
               -- OFFSET 0 reads the view for one known lane at a time. The planner could otherwise read all lanes.
               LATERAL (SELECT delivery_id, status, webhook_name, endpoint_id FROM outbox_status AS v
                         WHERE v.event_id = $2 AND v.lane_id = d.lane_id AND v.seq = d.seq OFFSET 0) AS of_event
         WHERE endpoint_id = $1
         ORDER BY webhook_name, lane_id DESC, seq DESC) AS s
  -- The attempt that ended the delivery, if there is one.
  LEFT JOIN LATERAL (SELECT created_at, ends, cause_code, worker, error, response_headers FROM outbox_attempts
                      WHERE lane_id = s.lane_id AND seq = s.seq AND ends IS NOT NULL
                      ORDER BY created_at DESC LIMIT 1) AS a ON true
 ORDER BY s.lane_id, s.seq
