-- Routed endpoints: the application, not SQL, decides which webhooks an event becomes (filters, formats, templates).

ALTER TABLE endpoints ADD COLUMN routing jsonb CHECK (jsonb_typeof(routing) = 'object');
COMMENT ON COLUMN endpoints.routing IS 'Settings for the application''s router, such as filters and templates. NULL: the endpoint needs no router.';

ALTER TABLE outbox_events ADD COLUMN routes jsonb;
COMMENT ON COLUMN outbox_events.routes IS 'The router''s decisions when the event was recorded, by endpoint id: {"webhooks": [names]}, with a "reason" if there are none.';

ALTER TABLE outbox_jobs ADD COLUMN after_position integer, ADD COLUMN after_event_id uuid;
COMMENT ON COLUMN outbox_jobs.after_position IS 'Cursor of a backfill of a routed endpoint: position_in_call of the last event examined.';
COMMENT ON COLUMN outbox_jobs.after_event_id IS 'Cursor of a backfill of a routed endpoint: id of the last event examined.';

CREATE FUNCTION outbox_subscribes_to(event_types text[], format text, event_type text) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
    SELECT CASE WHEN $1 IS NULL THEN NOT starts_with($3, 'surehook.')
                WHEN $3 = ANY ($1) THEN true
                WHEN $3 <> 'RepositoryPushed' THEN false
                WHEN $2 IN ('github', 'gitea', 'gitlab') THEN $1 && '{push,tag_push,create,delete}'::text[]
                ELSE 'push' = ANY ($1) END
$$;
COMMENT ON FUNCTION outbox_subscribes_to(text[], text, text) IS 'Whether an endpoint''s event types include this one. push and the event names of the forge formats are aliases of RepositoryPushed.';

CREATE FUNCTION outbox_subscribed_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean) LANGUAGE sql STABLE AS $$
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL FROM endpoints AS e
    WHERE e.state <> 'removed' AND e.aggregate_id = $2 AND outbox_subscribes_to(e.event_types, e.format, $1)
    UNION ALL
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL FROM endpoints AS e
    WHERE e.state <> 'removed' AND e.aggregate_id IS NULL AND outbox_subscribes_to(e.event_types, e.format, $1)
      AND (e.aggregate_group IS NULL OR starts_with($3, e.aggregate_group || '/'))
$$;
COMMENT ON FUNCTION outbox_subscribed_endpoints(text, text, text) IS 'The endpoints whose scope and event types match an event, and whether each needs a router.';

CREATE OR REPLACE FUNCTION outbox_matching_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean) LANGUAGE sql STABLE AS $$
    SELECT s.endpoint_id, s.format, s.ordered FROM outbox_subscribed_endpoints($1, $2, $3) AS s
$$;

-- The only fan-out. Its parameters, lock order and plan settings are those described in 20261222_event_places.sql, plus
-- `decisions`: a JSON array with one outbox_events.routes value per event.
--
-- A routed endpoint may have no decision, because the producer has no router or the endpoint was added a moment ago. Its
-- lane is then held from this event on, and a worker with a router appends the deliveries in order and releases the lane.
CREATE FUNCTION outbox_fan_out(
    event_types text[], aggregate_ids text[], payloads bytea[], event_ids uuid[], aggregate_names text[],
    ordering_keys text[], idempotency_keys text[], rendered_formats text[], body_positions integer[], body_formats text[],
    body_webhook_names text[], body_headers text[], body_bytes bytea[], decisions jsonb
) RETURNS TABLE (event_position integer, event_id uuid, already boolean)
LANGUAGE plpgsql SET plan_cache_mode = 'force_generic_plan' SET enable_seqscan = off SET jit = off AS $$
#variable_conflict use_column
DECLARE
    n integer := cardinality(event_types);
    ids uuid[];
    done boolean[];
    missing text;
    fan_positions integer[];
    fan_endpoints uuid[];
    fan_keys text[];
    fan_webhooks text[];
    fan_lanes bigint[];
    lanes_locked bigint[];
    deferred_lane bigint;
    lanes bigint[];
    lanes_last_seq bigint[];
    lanes_at tid[];
    events_at tid[];
    at timestamptz;
BEGIN
    IF n = 0 THEN
        RETURN;
    END IF;
    -- This transaction has its number before it looks for endpoints. So whoever was not seen here, because it is added at the
    -- same time, can wait until all transactions of lower numbers have ended, and then finds what was not told to it.
    PERFORM pg_current_xact_id();
    IF cardinality(aggregate_ids) IS DISTINCT FROM n OR cardinality(payloads) IS DISTINCT FROM n THEN
        RAISE EXCEPTION 'outbox_enqueue_many: event_types, aggregate_ids and payloads differ in length' USING ERRCODE = '22023';
    END IF;
    FOR i IN 1..n LOOP
        ids[i] := coalesce(event_ids[i], outbox_uuid_v7());
        done[i] := false;
    END LOOP;

    -- A key that is there already stands for the event that it was first used for.
    IF EXISTS (SELECT 1 FROM unnest(idempotency_keys) AS k WHERE k IS NOT NULL) THEN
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

    -- Where each event goes. A webhook without a name marks a format that was not rendered, or a missing decision.
    SELECT array_agg(i), array_agg(endpoint_id), array_agg(lane_key), array_agg(webhook_name), array_agg(lane_id),
           string_agg(DISTINCT format, ', ') FILTER (WHERE webhook_name IS NULL AND NOT routed)
      INTO fan_positions, fan_endpoints, fan_keys, fan_webhooks, fan_lanes, missing
      FROM (SELECT f.*, (SELECT k.lane_id FROM outbox_lane_keys AS k WHERE k.endpoint_id = f.endpoint_id AND k.ordering_key = f.lane_key) AS lane_id
              FROM (SELECT i, e.endpoint_id, e.format, e.routed, w.webhook_name, w.nth,
                           CASE WHEN e.ordered OR w.webhook_name IS NULL
                                THEN coalesce(ordering_keys[i], aggregate_ids[i]) ELSE ids[i]::text END AS lane_key
                      FROM generate_series(1, n) AS i
                      CROSS JOIN LATERAL outbox_subscribed_endpoints(event_types[i], aggregate_ids[i], coalesce(aggregate_names[i], aggregate_ids[i])) AS e
                      CROSS JOIN LATERAL (
                          SELECT event_types[i] AS webhook_name, 0::bigint AS nth WHERE e.format = 'native' AND NOT e.routed
                          UNION ALL
                          SELECT b.webhook_name, b.nth
                            FROM unnest(body_positions, body_formats, body_webhook_names) WITH ORDINALITY AS b (pos, format, webhook_name, nth)
                           WHERE b.pos = i AND b.format = e.format AND e.format <> 'native' AND NOT e.routed
                          UNION ALL
                          SELECT NULL, 0 WHERE e.format <> 'native' AND e.format <> ALL (rendered_formats) AND NOT e.routed
                          UNION ALL
                          SELECT r.webhook_name, r.nth
                            FROM jsonb_array_elements_text(coalesce(decisions -> (i - 1) -> e.endpoint_id::text -> 'webhooks', '[null]'))
                                 WITH ORDINALITY AS r (webhook_name, nth)
                           WHERE e.routed
                      ) AS w
                     WHERE NOT done[i]) AS f
             ORDER BY i, nth) AS fan;
    IF missing IS NOT NULL THEN
        RAISE EXCEPTION 'an endpoint wants a format that was not rendered: %', missing USING ERRCODE = 'SH001';
    END IF;

    WHILE fan_positions IS NOT NULL LOOP
        IF array_position(fan_lanes, NULL) IS NOT NULL THEN
            PERFORM outbox_make_lanes(array_agg(e), array_agg(k), ids)
               FROM (SELECT DISTINCT e, k FROM unnest(fan_endpoints, fan_keys, fan_lanes) AS u (e, k, lane) WHERE lane IS NULL) AS w;
            SELECT array_agg((SELECT w.lane_id FROM outbox_lane_keys AS w WHERE w.endpoint_id = e AND w.ordering_key = k) ORDER BY nth)
              INTO fan_lanes FROM unnest(fan_endpoints, fan_keys) WITH ORDINALITY AS u (e, k, nth);
        END IF;
        SELECT array_agg(lane_id), array_agg(lane_id) FILTER (WHERE held_since IS NULL),
               array_agg(last_seq) FILTER (WHERE held_since IS NULL), array_agg(place) FILTER (WHERE held_since IS NULL)
          INTO lanes_locked, lanes, lanes_last_seq, lanes_at FROM (
            SELECT l.* FROM (SELECT DISTINCT lane FROM unnest(fan_lanes) AS u (lane) ORDER BY lane) AS w
             CROSS JOIN LATERAL (SELECT x.lane_id, x.held_since, x.last_seq, x.ctid AS place FROM outbox_lanes AS x
                                  WHERE x.lane_id = w.lane ORDER BY x.turn DESC LIMIT 1 FOR UPDATE) AS l
        ) AS locked;
        EXIT WHEN fan_lanes <@ lanes_locked;
        -- An idle lane was swept away in between: look again.
        SELECT array_agg(CASE WHEN lane = ANY (lanes_locked) THEN lane END ORDER BY nth) INTO fan_lanes FROM unnest(fan_lanes) WITH ORDINALITY AS u (lane, nth);
    END LOOP;

    at := clock_timestamp();
    IF array_position(fan_webhooks, NULL) IS NOT NULL THEN
        FOR deferred_lane IN SELECT DISTINCT lane FROM unnest(fan_lanes, fan_webhooks) AS u (lane, webhook_name)
                              WHERE webhook_name IS NULL AND lane = ANY (lanes) LOOP
            UPDATE outbox_lanes AS l SET held_since = at WHERE l.ctid = lanes_at[array_position(lanes, deferred_lane)];
            lanes_at[array_position(lanes, deferred_lane)] := NULL;
            lanes := array_replace(lanes, deferred_lane, NULL);
        END LOOP;
    END IF;
    WITH told AS (
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at, routes)
        SELECT ids[i], event_types[i], aggregate_ids[i], coalesce(aggregate_names[i], aggregate_ids[i]),
               coalesce(ordering_keys[i], aggregate_ids[i]), payloads[i], i, at, decisions -> (i - 1)
          FROM generate_series(1, n) AS i WHERE NOT done[i]
        RETURNING position_in_call, ctid AS place
    )
    SELECT array_agg(t.place ORDER BY i) INTO events_at FROM generate_series(1, n) AS i LEFT JOIN told AS t ON t.position_in_call = i;
    IF cardinality(body_positions) > 0 THEN
        INSERT INTO outbox_bodies (event_id, format, webhook_name, headers, body, created_at)
        SELECT ids[b.pos], b.format, b.webhook_name, coalesce(b.headers, '{}')::jsonb, b.body, at
          FROM unnest(body_positions, body_formats, body_webhook_names, body_headers, body_bytes) AS b (pos, format, webhook_name, headers, body)
         WHERE NOT done[b.pos];
    END IF;

    IF fan_positions IS NOT NULL THEN
        INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
        SELECT f.lane_id, lanes_last_seq[f.place] + row_number() OVER (PARTITION BY f.lane_id ORDER BY f.nth),
               outbox_uuid_v8(f.h), ids[f.pos], at, events_at[f.pos], f.webhook_name, aggregate_ids[f.pos], at
          FROM (SELECT pos, lane_id, webhook_name, nth, array_position(lanes, lane_id) AS place,
                       outbox_delivery_hash(endpoint_id, ids[pos], webhook_name) AS h
                  FROM unnest(fan_positions, fan_endpoints, fan_lanes, fan_webhooks) WITH ORDINALITY AS u (pos, endpoint_id, lane_id, webhook_name, nth)
                OFFSET 0) AS f
         WHERE f.place IS NOT NULL;
        UPDATE outbox_lanes AS l
           SET last_seq = l.last_seq + cardinality(array_positions(fan_lanes, l.lane_id)), ready_at = coalesce(l.ready_at, at)
         WHERE l.ctid = ANY (lanes_at);
    END IF;

    FOR i IN 1..n LOOP
        event_position := i;
        event_id := ids[i];
        already := done[i];
        RETURN NEXT;
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox_fan_out IS 'Records events and their deliveries. Producers call outbox_enqueue or outbox_enqueue_many.';

CREATE OR REPLACE FUNCTION outbox_enqueue_many(
    event_types text[], aggregate_ids text[], payloads bytea[],
    event_ids uuid[] DEFAULT NULL, aggregate_names text[] DEFAULT NULL,
    ordering_keys text[] DEFAULT NULL, idempotency_keys text[] DEFAULT NULL,
    rendered_formats text[] DEFAULT NULL, body_positions integer[] DEFAULT NULL, body_formats text[] DEFAULT NULL,
    body_webhook_names text[] DEFAULT NULL, body_headers text[] DEFAULT NULL, body_bytes bytea[] DEFAULT NULL
) RETURNS TABLE (event_position integer, event_id uuid, already boolean)
LANGUAGE plpgsql SET plan_cache_mode = 'force_generic_plan' AS $$
BEGIN
    RETURN QUERY SELECT * FROM outbox_fan_out($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, NULL);
END $$;
