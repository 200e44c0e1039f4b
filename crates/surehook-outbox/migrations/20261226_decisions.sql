-- A router's decision now also applies to an endpoint without routing settings, such as one inserted by SQL.
-- Only the first branch of the CASE that selects webhook names changes.

CREATE OR REPLACE FUNCTION outbox_record_events(
    event_types text[], aggregate_ids text[], payloads bytea[], event_ids uuid[], aggregate_names text[],
    ordering_keys text[], idempotency_keys text[], rendered_formats text[], body_positions integer[], body_formats text[],
    body_webhook_names text[], body_headers text[], body_bytes bytea[], decisions jsonb,
    worker uuid, claim_endpoints uuid[], claim_leases_ms integer[],
    OUT ids uuid[],                 -- per event
    OUT done boolean[],             -- per event: its idempotency key was known, and nothing was recorded
    OUT at timestamptz,
    OUT claimed outbox_lanes[],
    OUT claimed_heads integer[],    -- per claimed lane: the position of its first event
    OUT has_unclaimed boolean,
    OUT needs_router boolean
) LANGUAGE plpgsql
SET plan_cache_mode = 'force_generic_plan' SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    n integer := cardinality(event_types);
    body_names jsonb;
    missing text[];
    events_at tid[];
    -- One element per delivery.
    fan_positions integer[];
    fan_endpoints uuid[];
    fan_keys text[];
    fan_webhooks text[];
    fan_lanes bigint[];
    -- One element per lane, in lane_id order.
    lanes_at tid[];
    lanes_last_seq bigint[];
    lanes_added bigint[];
    lanes_head integer[];
    lanes_lease_ms integer[];
BEGIN
    IF n = 0 THEN
        RETURN;
    END IF;
    -- Take a transaction id before reading endpoints. The backfill of an endpoint that is added concurrently waits for all lower ids.
    PERFORM pg_current_xact_id();
    IF cardinality(aggregate_ids) IS DISTINCT FROM n OR cardinality(payloads) IS DISTINCT FROM n THEN
        RAISE EXCEPTION 'outbox_enqueue_many: event_types, aggregate_ids and payloads differ in length' USING ERRCODE = '22023';
    END IF;
    FOR i IN 1..n LOOP
        ids[i] := coalesce(event_ids[i], outbox_uuid_v7());
        done[i] := false;
    END LOOP;

    -- A known idempotency key returns the event that first used it.
    IF num_nonnulls(VARIADIC idempotency_keys) > 0 THEN
        WITH first_use AS (
            INSERT INTO outbox_idempotency_keys AS keys (idempotency_key, event_id)
            SELECT DISTINCT ON (k) k, ids[i] FROM unnest(idempotency_keys) WITH ORDINALITY AS u (k, i)
            WHERE k IS NOT NULL ORDER BY k, i
            ON CONFLICT (idempotency_key) DO NOTHING
            RETURNING keys.idempotency_key, keys.event_id
        )
        SELECT array_agg(idempotency_keys[i] IS NOT NULL AND f.event_id IS DISTINCT FROM ids[i] ORDER BY i)
          INTO done
          FROM generate_series(1, n) AS i LEFT JOIN first_use AS f ON f.idempotency_key = idempotency_keys[i];
        -- A statement of its own: it sees what a concurrent first use has committed.
        SELECT array_agg(CASE WHEN done[i] THEN (SELECT s.event_id FROM outbox_idempotency_keys AS s
                                                 WHERE s.idempotency_key = idempotency_keys[i]) ELSE ids[i] END ORDER BY i)
          INTO ids FROM generate_series(1, n) AS i;
    END IF;

    IF cardinality(body_positions) > 0 THEN
        SELECT jsonb_object_agg(concat(pos, ' ', format), names) INTO body_names
          FROM (SELECT pos, format, jsonb_agg(webhook_name ORDER BY nth) AS names
                  FROM unnest(body_positions, body_formats, body_webhook_names) WITH ORDINALITY AS b (pos, format, webhook_name, nth)
                 GROUP BY pos, format) AS g;
    END IF;

    -- Where each event goes. A webhook without a name marks a format that was not rendered, or a missing decision.
    -- No aggregate here may have DISTINCT or ORDER BY: PostgreSQL 16 and later would sort the input of all of them for it.
    SELECT array_agg(i), array_agg(endpoint_id), array_agg(lane_key), array_agg(webhook_name),
           array_agg((SELECT k.lane_id FROM outbox_lane_keys AS k WHERE k.endpoint_id = f.endpoint_id AND k.ordering_key = f.lane_key)),
           array_agg(format) FILTER (WHERE webhook_name IS NULL AND NOT routed)
      INTO fan_positions, fan_endpoints, fan_keys, fan_webhooks, fan_lanes, missing
      FROM (SELECT i, e.endpoint_id, e.format, e.routed, w.webhook_name,
                   CASE WHEN e.ordered OR w.webhook_name IS NULL
                        THEN coalesce(ordering_keys[i], aggregate_ids[i]) ELSE ids[i]::text END AS lane_key
              FROM generate_series(1, n) AS i
             CROSS JOIN LATERAL outbox_subscribed_endpoints(event_types[i], aggregate_ids[i], coalesce(aggregate_names[i], aggregate_ids[i])) AS e
             CROSS JOIN LATERAL jsonb_array_elements_text(CASE
                       WHEN e.routed OR (decisions -> (i - 1)) ? e.endpoint_id::text
                       THEN coalesce(decisions #> ARRAY[(i - 1)::text, e.endpoint_id::text, 'webhooks'], '[null]')
                       WHEN e.format = 'native' THEN jsonb_build_array(event_types[i])
                       WHEN e.format <> ALL (rendered_formats) THEN '[null]'
                       ELSE body_names -> concat(i, ' ', e.format) END) WITH ORDINALITY AS w (webhook_name, nth)
             WHERE NOT done[i]
             ORDER BY i, w.nth) AS f;
    IF missing IS NOT NULL THEN
        RAISE EXCEPTION 'an endpoint wants a format that was not rendered: %',
            (SELECT string_agg(DISTINCT m, ', ') FROM unnest(missing) AS m) USING ERRCODE = 'SH001';
    END IF;
    needs_router := array_position(fan_webhooks, NULL) IS NOT NULL;

    WHILE fan_positions IS NOT NULL LOOP
        IF array_position(fan_lanes, NULL) IS NOT NULL THEN
            PERFORM outbox_make_lanes(array_agg(e), array_agg(k), ids)
               FROM (SELECT DISTINCT e, k FROM unnest(fan_endpoints, fan_keys, fan_lanes) AS u (e, k, lane) WHERE lane IS NULL) AS w;
            SELECT array_agg((SELECT w.lane_id FROM outbox_lane_keys AS w WHERE w.endpoint_id = e AND w.ordering_key = k) ORDER BY nth)
              INTO fan_lanes FROM unnest(fan_endpoints, fan_keys) WITH ORDINALITY AS u (e, k, nth);
        END IF;
        SELECT array_agg(l.place), array_agg(l.last_seq), array_agg(w.head),
               array_agg(CASE WHEN w.is_decided AND l.held_since IS NULL THEN w.deliveries ELSE 0 END),
               array_agg(CASE WHEN w.is_decided AND l.held_since IS NULL AND l.ready_at IS NULL
                              THEN claim_leases_ms[array_position(claim_endpoints, l.endpoint_id)] END)
          INTO lanes_at, lanes_last_seq, lanes_head, lanes_added, lanes_lease_ms
          FROM (SELECT fan_lanes[d] AS lane, count(*) AS deliveries, min(fan_positions[d]) AS head, every(fan_webhooks[d] IS NOT NULL) AS is_decided
                  FROM generate_subscripts(fan_lanes, 1) AS d GROUP BY 1 ORDER BY 1) AS w
          LEFT JOIN LATERAL (SELECT x.endpoint_id, x.held_since, x.ready_at, x.last_seq, x.ctid AS place FROM outbox_lanes AS x
                              WHERE x.lane_id = w.lane ORDER BY x.turn DESC LIMIT 1 FOR UPDATE) AS l ON true;
        EXIT WHEN array_position(lanes_at, NULL) IS NULL;
        -- Retention deleted an idle lane in between.
        fan_lanes := '{NULL}';
    END LOOP;

    at := clock_timestamp();
    WITH inserted AS (
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at, routes)
        SELECT ids[i], event_types[i], aggregate_ids[i], coalesce(aggregate_names[i], aggregate_ids[i]),
               coalesce(ordering_keys[i], aggregate_ids[i]), payloads[i], i, at, decisions -> (i - 1)
          FROM generate_series(1, n) AS i WHERE NOT done[i]
        RETURNING position_in_call, ctid AS place
    )
    SELECT array_agg(t.place ORDER BY i) INTO events_at FROM generate_series(1, n) AS i LEFT JOIN inserted AS t ON t.position_in_call = i;
    IF cardinality(body_positions) > 0 THEN
        INSERT INTO outbox_bodies (event_id, format, webhook_name, headers, body, created_at)
        SELECT ids[b.pos], b.format, b.webhook_name, coalesce(b.headers, '{}')::jsonb, b.body, at
          FROM unnest(body_positions, body_formats, body_webhook_names, body_headers, body_bytes) AS b (pos, format, webhook_name, headers, body)
         WHERE NOT done[b.pos];
    END IF;

    has_unclaimed := array_position(lanes_lease_ms, NULL) IS NOT NULL;
    IF fan_positions IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
    SELECT fan_lanes[d], lanes_last_seq[lane] + nth, outbox_uuid_v8(h), ids[pos], at, events_at[pos], fan_webhooks[d], aggregate_ids[pos], at
      FROM (SELECT d, fan_positions[d] AS pos, row_number() OVER (PARTITION BY fan_lanes[d] ORDER BY d) AS nth,
                   dense_rank() OVER (ORDER BY fan_lanes[d]) AS lane,
                   outbox_delivery_hash(fan_endpoints[d], ids[fan_positions[d]], fan_webhooks[d]) AS h
              FROM generate_subscripts(fan_lanes, 1) AS d) AS f
     WHERE lanes_added[lane] > 0;
    WITH updated AS (
        UPDATE outbox_lanes AS l
           SET last_seq = l.last_seq + lanes_added[i],
               held_since = CASE WHEN lanes_added[i] = 0 THEN at END,
               ready_at = coalesce(l.ready_at, at + lanes_lease_ms[i] * interval '1 millisecond', CASE WHEN lanes_added[i] > 0 THEN at END),
               leased_until = coalesce(l.leased_until, at + lanes_lease_ms[i] * interval '1 millisecond'),
               owner = CASE WHEN lanes_lease_ms[i] IS NULL THEN l.owner ELSE worker END,
               epoch = l.epoch + (lanes_lease_ms[i] IS NOT NULL)::integer
          FROM unnest(lanes_at) WITH ORDINALITY AS u (place, i)
         WHERE l.ctid = u.place AND l.held_since IS NULL
        RETURNING l AS lane, i
    )
    SELECT array_agg(lane), array_agg(lanes_head[i]) INTO claimed, claimed_heads FROM updated WHERE lanes_lease_ms[i] IS NOT NULL;
END $$;
