-- A large batch moves its payloads from table to table in one statement. Passing them through arrays copied each payload
-- several times, and decompressed and compressed those above 2 kB. Only functions change.

-- Has the effect of outbox_insert_events and the other steps, for a batch that claims no lanes. Each part of the statement needs
-- the result of the one before it, which fixes their order: events are locked before lanes, and `at` is read under both locks.
-- The memory holds the largest batch that outbox_fit_staged allows, which would otherwise go through a temporary file.
CREATE FUNCTION outbox_move_staged(
    chosen bigint[], OUT events integer, OUT last_id bigint, OUT has_unclaimed boolean, OUT needs_router boolean
) LANGUAGE plpgsql SET work_mem = '16MB' AS $$
DECLARE
    unused boolean;
BEGIN
    WITH taken AS (
        DELETE FROM outbox_staged_events AS s WHERE s.staged_id = ANY (chosen)
        RETURNING s.staged_id, s.event_id, s.event_type, s.aggregate_id, s.aggregate_name, s.ordering_key, s.payload
    ), batch AS MATERIALIZED (
        SELECT array_agg(staged_id) AS staged_ids, array_agg(event_id) AS ids, array_agg(event_type) AS types,
               array_agg(aggregate_id) AS aggregates, array_agg(aggregate_name) AS names, array_agg(ordering_key) AS keys
          FROM (SELECT staged_id, event_id, event_type, aggregate_id, aggregate_name, ordering_key FROM taken ORDER BY staged_id) AS t
        HAVING count(*) > 0
    ), reserved AS MATERIALIZED (
        SELECT b.staged_ids, b.ids, b.aggregates, m.positions, m.webhooks, m.endpoints, m.starts, m.sizes, m.needs_router,
               l.at, l.lane_ids, l.last_seqs, l.has_unclaimed
          FROM batch AS b,
               outbox_match_events(b.ids, b.types, b.aggregates, b.names, b.keys, NULL, NULL, NULL, NULL) AS m,
               outbox_extend_lanes(m.endpoints, m.keys, m.sizes, b.ids, NULL, NULL, NULL) AS l
    ), inserted AS (
        -- width_bucket finds a position in a sorted array by binary search.
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at)
        SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload,
               width_bucket(staged_id, (SELECT staged_ids FROM reserved)), (SELECT at FROM reserved)
          FROM taken
        RETURNING position_in_call, ctid AS place
    )
    SELECT cardinality(r.staged_ids), r.staged_ids[cardinality(r.staged_ids)], r.has_unclaimed, r.needs_router,
           outbox_insert_deliveries(r.ids, r.aggregates, ARRAY(SELECT place FROM inserted ORDER BY position_in_call),
                                    r.positions, r.webhooks, r.endpoints, r.starts, r.sizes, r.lane_ids, r.last_seqs, r.at)
      INTO events, last_id, has_unclaimed, needs_router, unused
      FROM reserved AS r;
    -- A batch for deferred keys can have taken them all.
    events := coalesce(events, 0);
END $$;
COMMENT ON FUNCTION outbox_move_staged IS 'Turns those of these staged events that still exist into events and deliveries. Internal.';

-- 20261225_publish.sql describes the parameters and the result.
CREATE OR REPLACE FUNCTION outbox_fan_out_staged(
    from_id bigint, until_id bigint, only_keys text[], skipped_keys text[], events_max integer, lock_timeout_ms integer,
    worker uuid, claim_events_max integer, offered_endpoints uuid[], offered_versions timestamptz[], offered_leases_ms integer[]
) RETURNS TABLE (
    outcome text, events integer, last_id bigint, has_unclaimed boolean, needs_router boolean,
    lane_id bigint, endpoint_id uuid, epoch bigint, done_seq bigint, last_seq bigint, others boolean,
    delivery_id uuid, event_id uuid, event_type text, aggregate_id text, aggregate_name text, payload bytea, created_at timestamptz
) LANGUAGE plpgsql
SET plan_cache_mode = 'force_generic_plan' SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off SET lock_timeout = 0 AS $$
#variable_conflict use_column
DECLARE
    claim_bytes_max CONSTANT integer := 64 * 1024;
    batch record; matched record; lanes record;
    ids uuid[]; types text[]; aggregates text[]; names text[]; keys text[]; payloads bytea[]; places tid[];
    bytes bigint; offer integer; claim_endpoints uuid[]; unused text;
BEGIN
    outcome := 'busy';
    events := 0;
    IF only_keys IS NOT NULL OR pg_try_advisory_xact_lock(1936223003, 'outbox_staged_events'::regclass::integer) THEN
        unused := set_config('lock_timeout', lock_timeout_ms::text, true);
        batch := outbox_choose_staged(from_id, until_id, only_keys, skipped_keys, events_max);
        outcome := CASE WHEN batch.has_more THEN 'more' ELSE 'done' END;
        IF cardinality(batch.chosen) > claim_events_max THEN
            SELECT m.events, m.last_id, m.has_unclaimed, m.needs_router INTO events, last_id, has_unclaimed, needs_router
              FROM outbox_move_staged(batch.chosen) AS m;
            RETURN NEXT;
            RETURN;
        END IF;
        -- An empty DELETE would still lock the table, and the floor waits for every transaction that has.
        IF batch.chosen IS NOT NULL THEN
            WITH taken AS (DELETE FROM outbox_staged_events AS s WHERE s.staged_id = ANY (batch.chosen) RETURNING s.*)
            SELECT count(*), max(staged_id), sum(octet_length(payload)), array_agg(event_id), array_agg(event_type), array_agg(aggregate_id),
                   array_agg(aggregate_name), array_agg(ordering_key), array_agg(payload)
              INTO events, last_id, bytes, ids, types, aggregates, names, keys, payloads
              FROM (SELECT * FROM taken ORDER BY staged_id) AS t;
        END IF;
    END IF;
    IF events = 0 THEN
        RETURN NEXT;
        RETURN;
    END IF;
    matched := outbox_match_events(ids, types, aggregates, names, keys, NULL, NULL, NULL, NULL);
    IF events <= claim_events_max AND bytes <= claim_bytes_max THEN
        offer := array_position(offered_endpoints, matched.endpoints[1]);
        IF events = 1 AND matched.sizes = '{1}' AND offer IS NOT NULL THEN
            RETURN QUERY SELECT outcome, events, last_id, false, false, * FROM outbox_append_claimed(
                ids[1], types[1], aggregates[1], names[1], keys[1], payloads[1],
                matched.endpoints[1], matched.keys[1], worker, offered_versions[offer], offered_leases_ms[offer]);
            IF FOUND THEN RETURN; END IF;
        END IF;
        claim_endpoints := ARRAY(SELECT (SELECT e.endpoint_id FROM endpoints AS e
                                          WHERE offered_endpoints[i] = ANY (matched.endpoints) AND e.endpoint_id = offered_endpoints[i]
                                            AND e.state = 'active' AND e.updated_at = offered_versions[i])
                                   FROM generate_subscripts(offered_endpoints, 1) AS i);
    END IF;
    lanes := outbox_extend_lanes(matched.endpoints, matched.keys, matched.sizes, ids, worker, claim_endpoints, offered_leases_ms);
    places := outbox_insert_events(ids, types, aggregates, names, keys, payloads, NULL, NULL, lanes.at);
    unused := outbox_insert_deliveries(ids, aggregates, places, matched.positions, matched.webhooks,
                                       matched.endpoints, matched.starts, matched.sizes, lanes.lane_ids, lanes.last_seqs, lanes.at);
    RETURN QUERY
    SELECT outcome, events, last_id, lanes.has_unclaimed, matched.needs_router, l.lane_id, l.endpoint_id, l.epoch, l.done_seq, l.last_seq,
           coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = l.endpoint_id) > l.updated_at, false),
           outbox_uuid_v8(l.hash), ids[l.head], types[l.head], aggregates[l.head], names[l.head], payloads[l.head], lanes.at
      FROM (SELECT c.*, outbox_delivery_hash(c.endpoint_id, ids[c.head], types[c.head]) AS hash
              FROM (SELECT u.*, matched.positions[matched.starts[u.i]] AS head
                      FROM unnest(coalesce(lanes.claimed_lanes, '{NULL}'), lanes.claimed) AS u (i)) AS c OFFSET 0) AS l;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    outcome := 'locked';
    last_id := NULL;
    events := 0;
    RETURN NEXT;
END $$;
