-- Reads who else has or awaits some events, so that a purge can decide which payloads to erase.
--
-- $1  The purged endpoint. It is NULL for the purge of an owner, which uses only `awaited_by`.
-- $2  The events, possibly repeated.
-- $3  Their times.
--
-- {IS_PURGED}  Whether a purge covers endpoint `p` (conditions.rs).
--
-- Returns the key and the EventUse of each event that is stored and not yet erased. `awaited_by` is an endpoint's name.
-- LIMIT 1 in a lateral join keeps it one index lookup per row.
SELECT e.event_id, e.created_at AS event_created_at,
       coalesce(sent.has_other_owner, false) AS is_sent_to_another_owner,
       -- The event's name is under `OWNER/` for another owner who has an endpoint.
       EXISTS (SELECT FROM endpoints AS p
                WHERE p.owner = split_part(e.aggregate_name, '/', 1) AND p.owner <> e.aggregate_name
                  AND p.owner <> (SELECT owner FROM endpoints WHERE endpoint_id = $1)
                  AND NOT {IS_PURGED}) AS is_of_another_owner,
       coalesce(sent.awaited_by, (
           -- An endpoint can also wait without a delivery: while it is disabled, after which a backfill recovers the
           -- event, for a running backfill, or in a held lane.
           SELECT p.name FROM outbox_scoped_endpoints(e.aggregate_id, e.aggregate_name) AS s
             JOIN endpoints AS p ON p.endpoint_id = s.endpoint_id
            WHERE outbox_subscribes_to(p.event_types, p.format, e.event_type)
              AND (e.event_type <> 'RepositoryPushed' OR NOT outbox_scope_omits_pushes(p.endpoint_id))
              AND p.endpoint_id <> ALL (coalesce(sent.endpoint_ids, '{}'))
              AND (p.disabled_at IS NOT NULL AND p.created_at <= e.created_at
                   OR EXISTS (SELECT FROM outbox_jobs AS j
                               WHERE j.endpoint_id = p.endpoint_id AND j.kind = 'backfill' AND j.state = 'running'
                                 AND j.since <= e.created_at)
                   OR EXISTS (SELECT FROM outbox_lane_keys AS k JOIN outbox_lanes AS l USING (lane_id)
                               WHERE k.endpoint_id = p.endpoint_id AND k.ordering_key = e.ordering_key
                                 AND l.held_since IS NOT NULL))
            LIMIT 1)) AS awaited_by
  FROM (SELECT DISTINCT id, at FROM unnest($2::uuid[], $3::timestamptz[]) AS u (id, at)) AS page
 CROSS JOIN LATERAL (
       SELECT event_id, created_at, event_type, aggregate_id, aggregate_name, ordering_key FROM outbox_events
        WHERE event_id = page.id AND created_at = page.at AND NOT is_erased LIMIT 1) AS e
 CROSS JOIN LATERAL (
       -- The endpoints that have a delivery of the event.
       SELECT array_agg(p.endpoint_id) AS endpoint_ids,
              -- An endpoint without an owner is an owner of its own. One that is purged keeps nothing, so that the last
              -- of several owners erases what they shared.
              bool_or((p.owner = (SELECT owner FROM endpoints WHERE endpoint_id = $1)) IS NOT TRUE
                      AND NOT {IS_PURGED}) AS has_other_owner,
              -- The delivery is pending, or can be replayed.
              min(p.name) FILTER (WHERE p.state <> 'removed' AND (
                  d.seq > l.done_seq
                  OR (SELECT q.state IN ('dead', 'replaying') FROM outbox_dlq AS q
                       WHERE q.delivery_id = d.delivery_id))) AS awaited_by
         FROM outbox_deliveries AS d
        CROSS JOIN LATERAL (SELECT endpoint_id, done_seq FROM outbox_lanes WHERE lane_id = d.lane_id LIMIT 1) AS l
         JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
        -- An application can use an id twice.
        WHERE d.event_id = e.event_id AND d.event_created_at = e.created_at) AS sent
