-- A subquery with a superset of the events in an endpoint's scopes, each once. It may omit erased ones. It reads by
-- owner or by aggregate where it can, so that its cost does not grow with the events of others.
--
-- $1  The endpoint.
--
-- {RANGE}  A condition on `e.created_at`. It can end with an order and a limit, which apply to each index scan.
--
-- An "owner key" is the part of a name before its first slash, in lower case. Its expression, `strpos(...) > 0` and
-- `NOT is_erased` must match the index outbox_events_by_owner.
(WITH keys AS MATERIALIZED (
     -- One row with the index keys of all scopes, computed once. It is wide if a scope names neither an aggregate nor
     -- an owner.
     SELECT bool_or(s.aggregate_id IS NULL AND coalesce(strpos(s.prefix, '/'), 0) = 0) AS is_wide,
            array_remove(array_agg(DISTINCT s.aggregate_id), NULL) AS aggregate_ids,
            array_remove(array_agg(DISTINCT lower(left(split_part(s.prefix, '/', 1), 255) COLLATE "C")), NULL)
                AS owner_keys
       FROM endpoints AS p
      CROSS JOIN LATERAL (
            SELECT p.aggregate_id, p.aggregate_group || '/' AS prefix
            UNION ALL
            SELECT scope ->> 'aggregate_id', scope ->> 'prefix' FROM jsonb_array_elements(p.scopes) AS scope
            UNION ALL
            -- An owned endpoint can also select the notices about its owner's endpoints, whatever its scopes.
            SELECT 'surehook.alerts/endpoint/' || endpoint_id, NULL FROM endpoints WHERE owner = p.owner) AS s
      WHERE p.endpoint_id = $1::uuid
 )
 SELECT event_id, created_at, position_in_call, event_type, aggregate_id, aggregate_name, ordering_key,
        payload, is_erased
   -- One row for each scan: a single scan of all events, or one for each owner key and one for each aggregate.
   FROM (SELECT NULL::text AS owner_key, NULL::text AS id FROM keys WHERE is_wide
         UNION ALL SELECT unnest(owner_keys), NULL FROM keys WHERE NOT is_wide
         UNION ALL SELECT NULL, unnest(aggregate_ids) FROM keys WHERE NOT is_wide) AS scan
  -- OFFSET 0 plans each branch separately. Its test of `scan` then comes before any read, so only one branch runs.
  CROSS JOIN LATERAL (
        -- All events. `position_in_call >= 0` is always true, and selects the index outbox_events_by_time.
        (SELECT e.event_id, e.created_at, e.position_in_call, e.event_type, e.aggregate_id, e.aggregate_name,
                e.ordering_key, e.payload, e.is_erased
           FROM outbox_events AS e
          WHERE scan.owner_key IS NULL AND scan.id IS NULL AND e.position_in_call >= 0
            AND {RANGE} OFFSET 0)
        UNION ALL
        -- The events of one owner key.
        (SELECT e.event_id, e.created_at, e.position_in_call, e.event_type, e.aggregate_id, e.aggregate_name,
                e.ordering_key, e.payload, e.is_erased
           FROM outbox_events AS e
          WHERE scan.owner_key IS NOT NULL
            AND strpos(e.aggregate_name, '/') > 0 AND NOT e.is_erased
            AND lower(left(split_part(e.aggregate_name, '/', 1), 255) COLLATE "C") = scan.owner_key
            AND {RANGE} OFFSET 0)
        UNION ALL
        -- The events of one aggregate, through outbox_events_by_aggregate, without those of the previous branch.
        (SELECT e.event_id, e.created_at, e.position_in_call, e.event_type, e.aggregate_id, e.aggregate_name,
                e.ordering_key, e.payload, e.is_erased
           FROM outbox_events AS e
          WHERE scan.id IS NOT NULL AND e.aggregate_id = scan.id
            AND NOT (strpos(e.aggregate_name, '/') > 0 AND NOT e.is_erased
                     AND lower(left(split_part(e.aggregate_name, '/', 1), 255) COLLATE "C")
                         = ANY (SELECT unnest(owner_keys) FROM keys))
            AND {RANGE} OFFSET 0)) AS found)
