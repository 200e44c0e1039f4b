-- Lists the active endpoints that are failing, and the paused alert endpoints.
--
-- {WAITED_FOR_RETRIES}  How long the head of lane `l` waited for the retries of earlier deliveries; see failures.rs.
--
-- Returns a `FailingEndpoint` for each, by name.
SELECT e.endpoint_id, e.name, outbox_purpose(e.owner, e.send, e.event_types) AS purpose, e.state = 'paused' AS is_paused,
       EXISTS (SELECT FROM outbox_windows AS o
                WHERE o.endpoint_id = e.endpoint_id AND o.opened_at IS NOT NULL) AS is_circuit_open,
       extract(epoch FROM clock_timestamp() - lane.failing_since)::float8 AS failing_s,
       dead.failed_at IS NOT NULL AS is_dead,
       coalesce((SELECT a.status_code FROM outbox_attempts AS a
                  WHERE a.lane_id = lane.lane_id AND a.seq = lane.done_seq + 1
                  ORDER BY a.attempt DESC LIMIT 1), dead.last_status_code) AS status
  FROM endpoints AS e LEFT JOIN endpoint_successes AS s USING (endpoint_id)
  LEFT JOIN LATERAL (
           -- The lane that has been failing longest, among the 100 that are due last, which are blocked or backing off.
           SELECT lane_id, done_seq,
                  greatest(
                      -- `first_tried_at` measures `max_age`, and moves forward over the waits in which the endpoint has
                      -- no success. Only the first attempt shows when the failures began.
                      least(first_tried_at, (SELECT a.started_at FROM outbox_attempts AS a
                                              WHERE a.lane_id = l.lane_id AND a.seq = l.done_seq + 1
                                              ORDER BY a.attempt LIMIT 1))
                      - CASE WHEN e.owner IS NULL THEN {WAITED_FOR_RETRIES} ELSE interval '0' END,
                      -- At an endpoint without an owner, a 429 counts only from the endpoint's last success.
                      (SELECT CASE a.status_code WHEN 429 THEN s.last_success_at END FROM outbox_attempts AS a
                        WHERE a.lane_id = l.lane_id AND a.seq = l.done_seq + 1 AND e.owner IS NULL
                        ORDER BY a.attempt DESC LIMIT 1)) AS failing_since
             FROM (SELECT first_tried_at, last_error, lane_id, done_seq FROM outbox_lanes
                    WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL ORDER BY ready_at DESC LIMIT 100) AS l
            WHERE last_error IS NOT NULL AND first_tried_at IS NOT NULL ORDER BY failing_since LIMIT 1) AS lane ON true
  LEFT JOIN LATERAL (
          -- The newest dead letter, if nothing has succeeded since. BETWEEN and this order select the index
          -- outbox_dlq_of_endpoint. An equality would allow a scan of all dead letters by time.
          (SELECT failed_at, last_status_code FROM outbox_dlq
            WHERE endpoint_id BETWEEN e.endpoint_id AND e.endpoint_id AND state = 'dead' AND NOT is_outdated
            ORDER BY endpoint_id DESC, failed_at DESC LIMIT 1)
            UNION ALL -- Pages are replayed automatically, which is no sign of a recovery.
           SELECT failed_at, last_status_code FROM outbox_dlq
            WHERE outbox_carries_alerts(e.event_types) AND endpoint_id = e.endpoint_id AND state = 'replaying'
            ORDER BY failed_at DESC LIMIT 1) AS dead ON dead.failed_at > coalesce(s.last_success_at, '-infinity')
 WHERE e.state = 'active' AND (lane.failing_since IS NOT NULL OR dead.failed_at IS NOT NULL)
    OR e.state = 'paused' AND outbox_carries_alerts(e.event_types)
 ORDER BY e.name
