-- Measures the oldest endpoints that are not removed.
--
-- $1  The maximum number of endpoints.
--
-- Returns one row of `EndpointGauges` for each.
SELECT e.name, e.state = 'paused' AS is_paused,
       (SELECT coalesce(sum(l.last_seq - l.done_seq), 0)::bigint FROM outbox_lanes AS l
         WHERE l.endpoint_id = e.endpoint_id AND l.ready_at IS NOT NULL) AS pending,
       -- A sample bounds the cost: the 100 lanes that are due first, and the 100 due last, which are blocked or backing
       -- off.
       (SELECT greatest(extract(epoch FROM clock_timestamp() - outbox_oldest_head(array_agg(lane_id),
                                                                                  array_agg(done_seq))), 0)::bigint
          FROM ((SELECT lane_id, done_seq FROM outbox_lanes
                  WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL ORDER BY ready_at LIMIT 100)
                UNION
                (SELECT lane_id, done_seq FROM outbox_lanes
                  WHERE endpoint_id = e.endpoint_id AND ready_at IS NOT NULL ORDER BY ready_at DESC LIMIT 100)) AS l
       ) AS oldest_pending_age_s,
       (SELECT count(*) FROM outbox_dlq AS q WHERE q.endpoint_id = e.endpoint_id AND q.state = 'dead') AS dead_letters,
       coalesce(extract(epoch FROM s.last_success_at), 0)::bigint AS last_success_s
  FROM (SELECT endpoint_id, name, state FROM endpoints
         WHERE state <> 'removed' ORDER BY created_at, endpoint_id LIMIT $1) AS e
  LEFT JOIN endpoint_successes AS s USING (endpoint_id)
