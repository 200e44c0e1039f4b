-- Reads deliveries with the state of their lanes and endpoints.
--
-- $1  The ids of the deliveries.
--
-- {COLUMNS}       The columns of a Delivery, from `s` (operate/deliveries.rs).
-- {VIEW_COLUMNS}  The columns of outbox_status that those need (operate/deliveries.rs).
-- {IS_LOCKED}     Whether an open transaction has locked lane `l`. It needs the transaction id `recent` (blocker.rs).
--
-- Returns the columns of DeliveryFacts for each id that is known.
SELECT {COLUMNS}, ep.format, outbox_purpose(ep.owner, ep.send, ep.event_types) AS purpose, ep.paused_by,
       ep.state AS endpoint_state, ep.state_reason AS endpoint_state_reason, ep.max_attempts, l.owner, l.leased_until,
       w.node, l.attempts AS head_attempts, l.strikes AS head_strikes, l.last_error AS head_last_error,
       l.wait_code AS head_wait_reason,
       -- In the result, `ready_at` is NULL both for an idle lane and for a blocked one.
       l.ready_at IS NULL AS idle, nullif(l.ready_at, 'infinity') AS ready_at, l.parked_for IS NOT NULL AS is_parked,
       greatest(s.seq - l.done_seq - 1, 0) AS ahead,
       (SELECT d.delivery_id FROM outbox_deliveries AS d
         WHERE d.lane_id = l.lane_id AND d.seq = l.done_seq + 1 LIMIT 1) AS head_delivery_id,
       -- The refs of a repository share a lane, so a request for any of them holds it.
       CASE WHEN s.status = 'pending' THEN (
            SELECT max(o.busy_until) FROM deployments AS o
             WHERE o.endpoint_id = l.endpoint_id AND o.repository_id::text = s.aggregate_id
               AND o.busy_until > clock_timestamp()) END AS request_open_until,
       -- The `xmax` of a locked row is the id of the transaction that has locked it.
       CASE WHEN {IS_LOCKED} THEN l.xmax::text END AS locker, clock_timestamp() AS as_of
  FROM pg_snapshot_xmax(pg_current_snapshot()) AS recent, unnest($1::uuid[]) AS id,
       -- The latest position of the delivery.
       LATERAL (SELECT {VIEW_COLUMNS}
                  FROM outbox_status WHERE delivery_id = id ORDER BY created_at DESC, seq DESC LIMIT 1) AS s,
       -- Each OFFSET 0 keeps its join one index lookup per delivery.
       LATERAL (SELECT xmax, lane_id, endpoint_id, done_seq, ready_at, owner, leased_until,
                       attempts, strikes, last_error, wait_code, parked_for
                  FROM outbox_lanes WHERE lane_id = s.lane_id OFFSET 0) AS l
       LEFT JOIN outbox_workers AS w ON w.worker_id = l.owner,
       LATERAL (SELECT format, owner, send, event_types, state, state_reason, paused_by, max_attempts FROM endpoints
                 WHERE endpoint_id = l.endpoint_id OFFSET 0) AS ep
