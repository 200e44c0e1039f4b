-- Lists the 100 oldest active endpoints that receive alerts and are not limited to a scope.
--
-- Returns each id, whether deliveries wait for it, and the approximate size of its settings.
SELECT e.endpoint_id,
       EXISTS (SELECT FROM outbox_lanes AS l WHERE l.endpoint_id = e.endpoint_id AND l.ready_at IS NOT NULL)
       -- A recent dead letter is about to be replayed.
       OR EXISTS (SELECT FROM outbox_dlq
                   WHERE endpoint_id = e.endpoint_id AND state = 'dead'
                     AND failed_at > now() - interval '2 minutes') AS has_pending,
       coalesce(octet_length(e.ca_certificates), 0) + coalesce(octet_length(e.ciphertext), 0)
       + octet_length(concat(e.headers, e.event_types, e.routing, e.client_certificate, e.client_key)) AS settings_bytes
  FROM endpoints AS e
 WHERE e.state = 'active' AND outbox_receives_alerts(e.event_types) AND e.aggregate_id IS NULL
   AND e.aggregate_group IS NULL
 ORDER BY e.created_at LIMIT 100
