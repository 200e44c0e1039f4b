-- Lists the alerts, follow-ups and updates among the 200 newest dead letters of each active alert endpoint.
--
-- Returns a `DeadAlert` for each, in the order in which their lanes must be locked.
SELECT q.delivery_id, e.endpoint_id, v.payload,
       -- The endpoint may work again after a success, after a change, or after a minute.
       q.failed_at < greatest(s.last_success_at, e.updated_at, clock_timestamp() - interval '1 minute') AS is_due
  FROM endpoints AS e LEFT JOIN endpoint_successes AS s USING (endpoint_id)
 CROSS JOIN LATERAL (SELECT delivery_id, event_id, event_type, event_created_at, lane_id, failed_at FROM outbox_dlq
                      -- BETWEEN and this order select the index outbox_dlq_of_endpoint. An equality would allow a scan
                      -- of all dead letters by time.
                      WHERE endpoint_id BETWEEN e.endpoint_id AND e.endpoint_id AND state = 'dead'
                      ORDER BY endpoint_id DESC, failed_at DESC LIMIT 200) AS q
 -- LIMIT 1 forces one lookup per event.
 CROSS JOIN LATERAL (SELECT payload FROM outbox_events
                      WHERE event_id = q.event_id AND created_at = q.event_created_at LIMIT 1) AS v
 WHERE e.state = 'active' AND outbox_receives_alerts(e.event_types)
   AND q.event_type IN ('surehook.alert', 'surehook.alert.follow_up', 'surehook.alert.update')
 ORDER BY q.lane_id, q.event_created_at
