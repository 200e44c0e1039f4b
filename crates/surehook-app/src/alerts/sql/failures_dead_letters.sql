-- A sample for failures_groups.sql: the unresolved dead letters that are not outdated.
--
-- $1  The endpoints.
-- $2  The most letters of each endpoint in each of the states `dead` and `replaying`.
SELECT p.id AS endpoint_id, q.lane_id, q.seq, q.event_id, q.event_created_at, q.event_type, q.aggregate_id,
       q.aggregate_name, coalesce(q.cause_code, q.cause) AS cause, q.reason, q.failed_at, q.failed_at AS tried_at,
       coalesce(q.queued_at, q.failed_at) AS queued_at,
       -- The letter blocks its lane, and other deliveries wait behind it.
       coalesce((SELECT l.done_seq < q.seq AND l.last_seq > q.seq
                   FROM outbox_lanes AS l WHERE l.lane_id = q.lane_id LIMIT 1), false) AS has_later,
       q.state = 'replaying' AS is_replaying, q.delivery_id, interval '0' AS waited
  FROM unnest($1::uuid[]) AS p (id)
 CROSS JOIN LATERAL (
           (SELECT lane_id, seq, event_id, event_created_at, event_type, aggregate_id, aggregate_name, cause, cause_code,
                   reason, failed_at, queued_at, state, delivery_id
              FROM outbox_dlq
             -- BETWEEN selects outbox_dlq_of_endpoint. An equality would allow a scan of all dead letters by time.
             WHERE endpoint_id BETWEEN p.id AND p.id AND state = 'dead' AND NOT is_outdated
             ORDER BY endpoint_id DESC, failed_at DESC LIMIT $2)
           UNION ALL
           (SELECT lane_id, seq, event_id, event_created_at, event_type, aggregate_id, aggregate_name, cause, cause_code,
                   reason, failed_at, queued_at, state, delivery_id
              FROM outbox_dlq WHERE endpoint_id = p.id AND state = 'replaying' AND NOT is_outdated LIMIT $2)) AS q
