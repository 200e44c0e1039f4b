-- Two mistakes of a producer went unnoticed: an idempotency key that another event has used, and an event that no endpoint selects.

ALTER TABLE outbox_idempotency_keys ADD COLUMN fingerprint bigint;
COMMENT ON COLUMN outbox_idempotency_keys.fingerprint IS 'The outbox_fingerprint of the event. NULL for keys from release 0.4.0 and earlier.';

-- Counts are appended, because an update would make producers wait for each other.
CREATE TABLE outbox_unmatched_events (
    count_id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    event_type text NOT NULL,
    events bigint NOT NULL CHECK (events > 0),
    last_at timestamptz NOT NULL DEFAULT now()
);
COMMENT ON TABLE outbox_unmatched_events IS 'Counts of application events that matched no endpoint. A type can have several rows until the sweep merges them.';
COMMENT ON COLUMN outbox_unmatched_events.count_id IS 'Identifies the row.';
COMMENT ON COLUMN outbox_unmatched_events.event_type IS 'The type of the events.';
COMMENT ON COLUMN outbox_unmatched_events.events IS 'Their number.';
COMMENT ON COLUMN outbox_unmatched_events.last_at IS 'When the latest was counted.';

-- The payload is left out, because a retry often has a new timestamp in it.
CREATE FUNCTION outbox_fingerprint(event_type text, aggregate_id text, aggregate_name text) RETURNS bigint LANGUAGE sql IMMUTABLE AS $$
    SELECT hashtextextended(coalesce($3, $2) COLLATE "C", hashtextextended($2 COLLATE "C", hashtextextended($1 COLLATE "C", 0)))
$$;
COMMENT ON FUNCTION outbox_fingerprint IS 'A hash of the values that decide which endpoints receive an event. Internal.';

CREATE FUNCTION outbox_warn_of_reused_key(idempotency_key text, first_id uuid, event_type text, aggregate_id text)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE WARNING 'idempotency key "%" belongs to a different event, so the % event of % was not published', idempotency_key, event_type, aggregate_id
        USING DETAIL = format('The key was first used by event %s, which has another type or aggregate.', first_id),
              HINT = 'Idempotency keys are global. Include the customer and everything else that identifies the event.';
END $$;
COMMENT ON FUNCTION outbox_warn_of_reused_key IS 'Warns that an event was dropped for the idempotency key of another. Internal.';

CREATE FUNCTION outbox_store_idempotency_keys(idempotency_keys text[], event_types text[], aggregate_ids text[], aggregate_names text[],
    INOUT ids uuid[], OUT is_known boolean[])
LANGUAGE plpgsql AS $$
DECLARE
    fingerprints bigint[] := ARRAY(SELECT outbox_fingerprint(event_types[i], aggregate_ids[i], aggregate_names[i])
                                     FROM generate_subscripts(ids, 1) AS i);
    stored record;
BEGIN
    WITH first_use AS (
        INSERT INTO outbox_idempotency_keys AS keys (idempotency_key, event_id, fingerprint)
        SELECT DISTINCT ON (k) k, ids[i], fingerprints[i] FROM unnest(idempotency_keys) WITH ORDINALITY AS u (k, i)
         WHERE k IS NOT NULL ORDER BY k, i
        ON CONFLICT (idempotency_key) DO NOTHING
        RETURNING keys.idempotency_key, keys.event_id
    )
    SELECT array_agg(idempotency_keys[i] IS NOT NULL AND f.event_id IS DISTINCT FROM ids[i] ORDER BY i) INTO is_known
      FROM generate_subscripts(ids, 1) AS i LEFT JOIN first_use AS f ON f.idempotency_key = idempotency_keys[i];
    FOR i IN 1..cardinality(ids) LOOP
        CONTINUE WHEN NOT is_known[i];
        -- A statement of its own: it sees what a concurrent first use has committed.
        SELECT k.event_id, k.fingerprint INTO stored FROM outbox_idempotency_keys AS k WHERE k.idempotency_key = idempotency_keys[i];
        ids[i] := stored.event_id;
        IF stored.fingerprint <> fingerprints[i] THEN
            PERFORM outbox_warn_of_reused_key(idempotency_keys[i], ids[i], event_types[i], aggregate_ids[i]);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox_store_idempotency_keys IS 'Stores new idempotency keys. An event with a known key gets the id that first used it. Internal.';
COMMENT ON FUNCTION outbox_deduplicate_events IS 'Replaced by outbox_store_idempotency_keys. Internal.';

CREATE OR REPLACE FUNCTION outbox_publish(event_type text, aggregate_id text, payload jsonb,
    event_id uuid DEFAULT NULL::uuid, ordering_key text DEFAULT NULL::text, idempotency_key text DEFAULT NULL::text,
    aggregate_name text DEFAULT NULL::text)
 RETURNS uuid
 LANGUAGE plpgsql
AS $$
DECLARE
    body bytea := convert_to(payload::text, 'UTF8');
    id uuid := coalesce(event_id, outbox_uuid_v7());
    first_use record;
    fingerprint bigint;
    problem text := CASE
        WHEN coalesce(octet_length(event_type), 0) NOT BETWEEN 1 AND 200 THEN 'event_type must be 1 to 200 bytes long'
        WHEN coalesce(octet_length(aggregate_id), 0) NOT BETWEEN 1 AND 500 THEN 'aggregate_id must be 1 to 500 bytes long'
        WHEN payload IS NULL THEN 'payload must not be SQL NULL'
        WHEN octet_length(ordering_key) > 500 THEN 'ordering_key must be at most 500 bytes long'
        WHEN octet_length(idempotency_key) NOT BETWEEN 1 AND 500 THEN 'idempotency_key must be 1 to 500 bytes long'
        WHEN octet_length(aggregate_name) > 500 THEN 'aggregate_name must be at most 500 bytes long' END;
BEGIN
    IF problem IS NOT NULL THEN
        RAISE invalid_parameter_value USING MESSAGE = 'outbox_publish: ' || problem;
    END IF;
    IF octet_length(body) > 1048576 THEN
        RAISE program_limit_exceeded USING
            MESSAGE = format('outbox_publish: the payload is %s bytes of JSON text; the limit is 1048576 (1 MiB)', octet_length(body)),
            HINT = 'Store large data elsewhere and publish a reference to it.';
    END IF;
    -- A new key is never read, so it takes no predicate lock. The loop repeats if retention deletes a known key in between.
    WHILE idempotency_key IS NOT NULL LOOP
        fingerprint := outbox_fingerprint(event_type, aggregate_id, aggregate_name);
        INSERT INTO outbox_idempotency_keys (idempotency_key, event_id, fingerprint)
        VALUES (outbox_publish.idempotency_key, id, fingerprint) ON CONFLICT DO NOTHING;
        EXIT WHEN FOUND;
        SELECT k.event_id, k.fingerprint INTO first_use FROM outbox_idempotency_keys AS k WHERE k.idempotency_key = outbox_publish.idempotency_key;
        IF FOUND THEN
            IF first_use.fingerprint <> fingerprint THEN
                PERFORM outbox_warn_of_reused_key(idempotency_key, first_use.event_id, event_type, aggregate_id);
            END IF;
            RETURN first_use.event_id;
        END IF;
    END LOOP;
    INSERT INTO outbox_staged_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
    VALUES (id, event_type, aggregate_id, coalesce(aggregate_name, aggregate_id), coalesce(ordering_key, aggregate_id), body);
    -- Transactions that notify commit one at a time, so notify only a sleeping worker. Otherwise the shared lock keeps the
    -- worker from going to sleep before this transaction ends.
    IF NOT pg_try_advisory_xact_lock_shared(1936223001, 'outbox_staged_events'::regclass::integer) THEN
        NOTIFY surehook_publish;
    END IF;
    RETURN id;
END $$;

CREATE OR REPLACE FUNCTION outbox_record_events(event_types text[], aggregate_ids text[], payloads bytea[],
    event_ids uuid[], aggregate_names text[], ordering_keys text[], idempotency_keys text[], rendered_formats text[],
    body_positions integer[], body_formats text[], body_webhook_names text[], body_headers text[], body_bytes bytea[],
    decisions jsonb, worker uuid, claim_endpoints uuid[], claim_leases_ms integer[], OUT ids uuid[],
    OUT done boolean[], OUT at timestamptz, OUT claimed outbox_lanes[], OUT claimed_heads integer[],
    OUT has_unclaimed boolean, OUT needs_router boolean)
 RETURNS record
 LANGUAGE plpgsql
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'off'
 SET jit TO 'off'
AS $$
DECLARE
    n integer := cardinality(event_types);
    body_names jsonb;
    matched record;
    lanes record;
    places tid[];
    unused boolean;
BEGIN
    IF n = 0 THEN
        RETURN;
    END IF;
    IF cardinality(aggregate_ids) IS DISTINCT FROM n OR cardinality(payloads) IS DISTINCT FROM n THEN
        RAISE EXCEPTION 'outbox_enqueue_many: event_types, aggregate_ids and payloads differ in length' USING ERRCODE = '22023';
    END IF;
    FOR i IN 1..n LOOP
        ids[i] := coalesce(event_ids[i], outbox_uuid_v7());
        done[i] := false;
    END LOOP;
    IF num_nonnulls(VARIADIC idempotency_keys) > 0 THEN
        SELECT d.ids, d.is_known INTO ids, done
          FROM outbox_store_idempotency_keys(idempotency_keys, event_types, aggregate_ids, aggregate_names, ids) AS d;
    END IF;
    IF cardinality(body_positions) > 0 THEN
        SELECT jsonb_object_agg(concat(pos, ' ', format), names) INTO body_names
          FROM (SELECT pos, format, jsonb_agg(webhook_name ORDER BY nth) AS names
                  FROM unnest(body_positions, body_formats, body_webhook_names) WITH ORDINALITY AS b (pos, format, webhook_name, nth)
                 GROUP BY pos, format) AS g;
    END IF;
    matched := outbox_match_events(ids, event_types, aggregate_ids, aggregate_names, ordering_keys, done, rendered_formats, body_names, decisions);
    lanes := outbox_extend_lanes(matched.endpoints, matched.keys, matched.sizes, ids, worker, claim_endpoints, claim_leases_ms);
    at := lanes.at;
    places := outbox_insert_events(ids, event_types, aggregate_ids, aggregate_names, ordering_keys, payloads, done, decisions, at);
    IF cardinality(body_positions) > 0 THEN
        INSERT INTO outbox_bodies (event_id, format, webhook_name, headers, body, created_at)
        SELECT ids[b.pos], b.format, b.webhook_name, coalesce(b.headers, '{}')::jsonb, b.body, at
          FROM unnest(body_positions, body_formats, body_webhook_names, body_headers, body_bytes) AS b (pos, format, webhook_name, headers, body)
         WHERE NOT done[b.pos];
    END IF;
    unused := outbox_insert_deliveries(ids, aggregate_ids, places, matched.positions, matched.webhooks,
                                       matched.endpoints, matched.starts, matched.sizes, lanes.lane_ids, lanes.last_seqs, at);
    claimed := lanes.claimed;
    FOR c IN 1..coalesce(cardinality(claimed), 0) LOOP
        claimed_heads[c] := matched.positions[matched.starts[lanes.claimed_lanes[c]]];
    END LOOP;
    has_unclaimed := lanes.has_unclaimed;
    needs_router := matched.needs_router;
END $$;

CREATE OR REPLACE FUNCTION outbox_match_events(ids uuid[], event_types text[], aggregate_ids text[],
    aggregate_names text[], ordering_keys text[], is_known boolean[], rendered_formats text[], body_names jsonb,
    decisions jsonb, OUT positions integer[], OUT webhooks text[], OUT endpoints uuid[], OUT keys text[],
    OUT starts integer[], OUT sizes integer[], OUT needs_router boolean)
 RETURNS record
 LANGUAGE plpgsql
AS $$
DECLARE
    to_endpoints uuid[];
    to_keys text[];
    missing text[];
    lane integer := 0;
    is_accounted_for boolean[] := coalesce(is_known, array_fill(false, ARRAY[cardinality(ids)]));
    unused xid8;
BEGIN
    -- Take a transaction id before reading endpoints. The backfill of an endpoint that is added concurrently waits for all lower ids.
    unused := pg_current_xact_id();
    -- A webhook without a name marks a format that was not rendered, or a missing decision.
    -- No aggregate here may have DISTINCT or ORDER BY: PostgreSQL 16 and later would sort the input of all of them for it.
    SELECT array_agg(i), array_agg(webhook_name), array_agg(endpoint_id), array_agg(lane_key),
           array_agg(format) FILTER (WHERE webhook_name IS NULL AND NOT routed)
      INTO positions, webhooks, to_endpoints, to_keys, missing
      FROM (SELECT i, e.endpoint_id, e.format, e.routed, w.webhook_name,
                   CASE WHEN e.ordered OR w.webhook_name IS NULL
                        THEN coalesce(ordering_keys[i], aggregate_ids[i]) ELSE ids[i]::text END COLLATE "C" AS lane_key
              FROM (SELECT event_types[p], aggregate_ids[p], coalesce(aggregate_names[p], aggregate_ids[p]), array_agg(p)
                      FROM generate_subscripts(ids, 1) AS p WHERE is_known[p] IS NOT TRUE GROUP BY 1, 2, 3) AS alike (type, id, name, members)
             CROSS JOIN LATERAL (SELECT s.endpoint_id, s.format, s.ordered, s.routed, unnest(alike.members) AS i
                                   FROM outbox_subscribed_endpoints(alike.type, alike.id, alike.name) AS s) AS e
             CROSS JOIN LATERAL jsonb_array_elements_text(CASE
                       WHEN e.routed OR (decisions -> (i - 1)) ? e.endpoint_id::text
                       THEN coalesce(decisions #> ARRAY[(i - 1)::text, e.endpoint_id::text, 'webhooks'], '[null]')
                       WHEN e.format = 'native' THEN jsonb_build_array(alike.type)
                       WHEN e.format <> ALL (rendered_formats) THEN '[null]'
                       ELSE body_names -> concat(i, ' ', e.format) END) WITH ORDINALITY AS w (webhook_name, nth)
             ORDER BY lane_key, e.endpoint_id, i, w.nth) AS f;
    IF missing IS NOT NULL THEN
        RAISE EXCEPTION 'an endpoint wants a format that was not rendered: %',
            (SELECT string_agg(DISTINCT m, ', ') FROM unnest(missing) AS m) USING ERRCODE = 'SH001';
    END IF;
    needs_router := false;
    FOR d IN 1..coalesce(cardinality(positions), 0) LOOP
        is_accounted_for[positions[d]] := true;
        IF lane = 0 OR to_endpoints[d] <> endpoints[lane] OR to_keys[d] IS DISTINCT FROM keys[lane] THEN
            lane := lane + 1;
            endpoints[lane] := to_endpoints[d];
            keys[lane] := to_keys[d];
            starts[lane] := d;
        END IF;
        IF webhooks[d] IS NULL OR sizes[lane] = 0 THEN
            sizes[lane] := 0;
            needs_router := true;
        ELSE
            sizes[lane] := d - starts[lane] + 1;
        END IF;
    END LOOP;
    -- A producer that enqueues with privileges on single tables has none on this one.
    IF false = ANY (is_accounted_for) AND has_table_privilege('outbox_unmatched_events', 'INSERT') THEN
        INSERT INTO outbox_unmatched_events (event_type, events)
        SELECT type, count(*) FROM unnest(event_types, is_accounted_for) AS u (type, is_matched)
         WHERE NOT is_matched AND type <> 'RepositoryPushed' AND NOT starts_with(type, 'surehook.')
         GROUP BY type;
    END IF;
END $$;
