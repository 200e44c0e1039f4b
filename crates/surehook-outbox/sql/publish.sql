-- The ways in which an event enters the outbox: staged for a worker, or recorded with its deliveries at once.

-- Advisory locks have the table's OID as their second key. The first key is one of:
--   1936223001  wake-up: exclusive while a worker sleeps, shared by producers that did not notify
--   1936223002  held by the one worker that uses the wake-up lock
--   1936223003  held during a batch
--
-- A sequential scan of the idempotency keys would take a predicate lock on all of them.
CREATE OR REPLACE FUNCTION outbox_publish(event_type text, aggregate_id text, payload jsonb,
    event_id uuid DEFAULT NULL, ordering_key text DEFAULT NULL, idempotency_key text DEFAULT NULL,
    aggregate_name text DEFAULT NULL)
RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER
SET enable_seqscan = off
SET search_path FROM CURRENT
AS $$
DECLARE
    -- outbox_publish_json passes its text as a JSON string. The cast to `json` validates it, and changes nothing.
    body bytea := convert_to(CASE WHEN current_setting('surehook.payload_is_text', true) = 'on'
                                  THEN (payload #>> '{}')::json::text ELSE payload::text END, 'UTF8');
    id uuid := coalesce(event_id, outbox_uuid_v7());
    first_id uuid;
    scope bigint;
    scoped_key text;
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

    -- A key identifies an event within its type and aggregate. outbox_store_idempotency_keys does the same for a batch.
    IF idempotency_key IS NOT NULL THEN
        scope := outbox_fingerprint(event_type, aggregate_id, aggregate_name);
        scoped_key := idempotency_key || ' ' || lpad(to_hex(scope), 16, '0');
        SELECT k.event_id INTO first_id FROM outbox_idempotency_keys AS k
         WHERE NOT k.is_scoped AND k.idempotency_key COLLATE "C" = outbox_publish.idempotency_key
           AND coalesce(k.fingerprint, scope) = scope;

        -- A new key is never read, so it takes no predicate lock. The loop repeats if retention deletes a known key in between.
        WHILE first_id IS NULL LOOP
            INSERT INTO outbox_idempotency_keys (idempotency_key, event_id, is_scoped)
            VALUES (scoped_key, id, true) ON CONFLICT DO NOTHING;
            EXIT WHEN FOUND;
            SELECT k.event_id INTO first_id FROM outbox_idempotency_keys AS k WHERE k.idempotency_key = scoped_key;
        END LOOP;
        IF first_id IS NOT NULL THEN
            RETURN first_id;
        END IF;
    END IF;

    INSERT INTO outbox_staged_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
    VALUES (id, event_type, aggregate_id, coalesce(aggregate_name, aggregate_id), coalesce(ordering_key, aggregate_id), body);
    -- Transactions that notify commit one at a time, so notify only a sleeping worker. Otherwise the shared lock keeps the
    -- worker from going to sleep before this transaction ends.
    IF NOT pg_try_advisory_xact_lock_shared(1936223001, 'outbox_staged_events'::regclass::integer) THEN
        NOTIFY surehook_publish;
    END IF;
    RETURN id;
END $$;
COMMENT ON FUNCTION outbox_publish(text, text, jsonb, uuid, text, text, text) IS
    'Publishes an event in the caller''s transaction and returns its id. It is delivered if and only if the '
    'transaction commits.';
REVOKE EXECUTE ON FUNCTION outbox_publish(text, text, jsonb, uuid, text, text, text) FROM PUBLIC;

-- This function runs as its caller, so EXECUTE on outbox_publish is the one privilege for both, whenever it is granted or
-- revoked. Every jsonb value is a valid payload, so only a setting can mark this one as text. An error rolls it back.
CREATE OR REPLACE FUNCTION outbox_publish_json(event_type text, aggregate_id text, payload text,
    event_id uuid DEFAULT NULL, ordering_key text DEFAULT NULL, idempotency_key text DEFAULT NULL,
    aggregate_name text DEFAULT NULL)
RETURNS uuid
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    id uuid;
    unused text;
BEGIN
    unused := set_config('surehook.payload_is_text', 'on', true);
    id := outbox_publish(event_type, aggregate_id, to_jsonb(payload), event_id, ordering_key, idempotency_key, aggregate_name);
    unused := set_config('surehook.payload_is_text', 'off', true);
    RETURN id;
END $$;
COMMENT ON FUNCTION outbox_publish_json IS
    'Like outbox_publish, for JSON text, which is sent unchanged. The caller needs EXECUTE on outbox_publish.';
-- Default privileges can withhold it.
GRANT EXECUTE ON FUNCTION outbox_publish_json TO PUBLIC;

CREATE OR REPLACE FUNCTION outbox_enqueue(event_type text, aggregate_id text, payload bytea,
    event_id uuid DEFAULT NULL, ordering_key text DEFAULT NULL, idempotency_key text DEFAULT NULL)
RETURNS uuid
LANGUAGE sql SECURITY DEFINER
SET search_path FROM CURRENT
AS $$
    SELECT m.event_id FROM outbox_enqueue_many(ARRAY[$1], ARRAY[$2], ARRAY[$3], ARRAY[$4], NULL, ARRAY[$5], ARRAY[$6]) AS m
$$;
COMMENT ON FUNCTION outbox_enqueue(text, text, bytea, uuid, text, text) IS
    'Records one event in the caller''s transaction and returns its id. Endpoints of the native format receive '
    'payload byte for byte.';
REVOKE EXECUTE ON FUNCTION outbox_enqueue(text, text, bytea, uuid, text, text) FROM PUBLIC;

-- The arrays are parallel, with one element for each event. A NULL in event_ids, aggregate_names, ordering_keys or
-- idempotency_keys, or a NULL array, takes the default. The body_* arrays hold renderings in further formats, and
-- body_positions has the event of each, from 1. rendered_formats names the formats that were rendered. An endpoint that
-- wants another one raises SH001, so that the caller renders it and calls again. NULL skips such endpoints.
CREATE OR REPLACE FUNCTION outbox_enqueue_many(event_types text[], aggregate_ids text[], payloads bytea[],
    event_ids uuid[] DEFAULT NULL, aggregate_names text[] DEFAULT NULL, ordering_keys text[] DEFAULT NULL,
    idempotency_keys text[] DEFAULT NULL, rendered_formats text[] DEFAULT NULL, body_positions integer[] DEFAULT NULL,
    body_formats text[] DEFAULT NULL, body_webhook_names text[] DEFAULT NULL, body_headers text[] DEFAULT NULL,
    body_bytes bytea[] DEFAULT NULL)
RETURNS TABLE(event_position integer, event_id uuid, already boolean)
LANGUAGE plpgsql SECURITY DEFINER
SET plan_cache_mode = force_generic_plan
SET search_path FROM CURRENT
AS $$
BEGIN
    RETURN QUERY SELECT * FROM outbox_fan_out($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, NULL);
END $$;
COMMENT ON FUNCTION outbox_enqueue_many(text[], text[], bytea[], uuid[], text[], text[], text[], text[], integer[],
    text[], text[], text[], bytea[]) IS
    'Records events and their deliveries in the caller''s transaction; returns one row per event.';
REVOKE EXECUTE ON FUNCTION outbox_enqueue_many(text[], text[], bytea[], uuid[], text[], text[], text[], text[], integer[],
    text[], text[], text[], bytea[]) FROM PUBLIC;

-- The parameters are those of outbox_enqueue_many, and `decisions`: a JSON array with one outbox_events.routes value
-- for each event.
--
-- A routed endpoint may have no decision, because the producer has no router or the endpoint was added a moment ago.
-- Its lane is then held from this event on, and a worker with a router appends the deliveries in order and releases the
-- lane.
--
-- Without the planner settings, every call is planned again, which costs more than running it, and a plan that was made
-- while a table was empty reads all of it later.
--
-- Never search one of the per-lane or per-delivery arrays once per row: that is quadratic. Subscripts take constant
-- time.
CREATE OR REPLACE FUNCTION outbox_fan_out(event_types text[], aggregate_ids text[], payloads bytea[], event_ids uuid[],
    aggregate_names text[], ordering_keys text[], idempotency_keys text[], rendered_formats text[],
    body_positions integer[], body_formats text[], body_webhook_names text[], body_headers text[], body_bytes bytea[],
    decisions jsonb)
RETURNS TABLE(event_position integer, event_id uuid, already boolean)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET search_path FROM CURRENT
AS $$
DECLARE
    n integer := cardinality(event_types);
    -- For each event: its id, and whether its idempotency key was known, so that nothing is recorded.
    ids uuid[];
    done boolean[];
    at timestamptz;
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
    -- A key without a format marks an event that only a router may send.
    IF 'RepositoryPushed' = ANY (event_types) THEN
        SELECT coalesce(body_names, '{}') || coalesce(jsonb_object_agg(pos, '[]'::jsonb), '{}') INTO body_names
          FROM unnest(event_types, payloads) WITH ORDINALITY AS u (type, payload, pos)
         WHERE outbox_is_review_push(u.type, u.payload);
    END IF;
    matched := outbox_match_events(ids, event_types, aggregate_ids, aggregate_names, ordering_keys, done, rendered_formats, body_names, decisions);
    lanes := outbox_reserve_deliveries(matched.endpoints, matched.keys, matched.sizes, ids);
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
    RETURN QUERY SELECT u.i::integer, u.id, u.is_known FROM unnest(ids, done) WITH ORDINALITY AS u (id, is_known, i);
END $$;
COMMENT ON FUNCTION outbox_fan_out IS
    'Records events and their deliveries. Producers call outbox_enqueue or outbox_enqueue_many.';

CREATE OR REPLACE FUNCTION outbox_record_events(event_types text[], aggregate_ids text[], payloads bytea[],
    event_ids uuid[], aggregate_names text[], ordering_keys text[], idempotency_keys text[], rendered_formats text[],
    body_positions integer[], body_formats text[], body_webhook_names text[], body_headers text[], body_bytes bytea[],
    decisions jsonb, worker uuid, claim_endpoints uuid[], claim_leases_ms integer[], OUT ids uuid[], OUT done boolean[],
    OUT at timestamptz, OUT claimed outbox_lanes[], OUT claimed_heads integer[], OUT has_unclaimed boolean,
    OUT needs_router boolean)
RETURNS record
LANGUAGE sql
SET search_path FROM CURRENT
AS $$
    SELECT array_agg(f.event_id ORDER BY f.event_position), array_agg(f.already ORDER BY f.event_position),
           NULL::timestamptz, NULL::outbox_lanes[], NULL::integer[], NULL::boolean, NULL::boolean
      FROM outbox_fan_out($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14) AS f
$$;
COMMENT ON FUNCTION outbox_record_events IS
    'Unused. Only a call that runs during the upgrade from release 0.12.0 can reach it.';

CREATE OR REPLACE FUNCTION outbox_insert_events(ids uuid[], event_types text[], aggregate_ids text[],
    aggregate_names text[], ordering_keys text[], payloads bytea[], is_known boolean[], decisions jsonb,
    at timestamptz, OUT places tid[])
RETURNS tid[]
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    inserted_at tid[];
    inserted integer := 0;
BEGIN
    -- A known event takes no position, because X-Event-Order needs positions that count inserted rows.
    WITH added AS (
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at, routes)
        SELECT ids[i], event_types[i], aggregate_ids[i], coalesce(aggregate_names[i], aggregate_ids[i]),
               coalesce(ordering_keys[i], aggregate_ids[i]), payloads[i], row_number() OVER (), at, decisions -> (i - 1)
          FROM generate_subscripts(ids, 1) AS i WHERE is_known[i] IS NOT TRUE
        RETURNING position_in_call, ctid AS place
    )
    SELECT array_agg(place ORDER BY position_in_call) INTO inserted_at FROM added;
    FOR i IN 1..cardinality(ids) LOOP
        CONTINUE WHEN is_known[i];
        inserted := inserted + 1;
        places[i] := inserted_at[inserted];
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox_insert_events IS 'Inserts events, and returns their ctids by position. Internal.';

CREATE OR REPLACE FUNCTION outbox_store_idempotency_keys(idempotency_keys text[], event_types text[],
    aggregate_ids text[], aggregate_names text[], INOUT ids uuid[], OUT is_known boolean[])
RETURNS record
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    -- For each event: its key as it is stored, and the event that used the key before keys had a scope.
    scoped_keys text[];
    earlier_ids uuid[];
BEGIN
    SELECT array_agg(e.key || ' ' || lpad(to_hex(e.scope), 16, '0') ORDER BY e.i),
           array_agg((SELECT k.event_id FROM outbox_idempotency_keys AS k
                       WHERE NOT k.is_scoped AND k.idempotency_key COLLATE "C" = e.key
                         AND coalesce(k.fingerprint, e.scope) = e.scope) ORDER BY e.i)
      INTO scoped_keys, earlier_ids
      FROM (SELECT u.i, u.key, outbox_fingerprint(u.type, u.aggregate, u.name) AS scope
              FROM unnest(idempotency_keys, event_types, aggregate_ids, aggregate_names) WITH ORDINALITY AS u (key, type, aggregate, name, i)
             WHERE u.i <= cardinality(ids)) AS e;

    WITH first_use AS (
        INSERT INTO outbox_idempotency_keys AS keys (idempotency_key, event_id, is_scoped)
        SELECT DISTINCT ON (k) k, ids[i], true FROM unnest(scoped_keys, earlier_ids) WITH ORDINALITY AS u (k, earlier_id, i)
         WHERE k IS NOT NULL AND earlier_id IS NULL ORDER BY k, i
        ON CONFLICT (idempotency_key) DO NOTHING
        RETURNING keys.idempotency_key, keys.event_id
    )
    SELECT array_agg(scoped_keys[i] IS NOT NULL AND f.event_id IS DISTINCT FROM ids[i] ORDER BY i) INTO is_known
      FROM generate_subscripts(ids, 1) AS i LEFT JOIN first_use AS f ON f.idempotency_key = scoped_keys[i];

    FOR i IN 1..cardinality(ids) LOOP
        CONTINUE WHEN NOT is_known[i];
        -- A statement of its own: it sees what a concurrent first use has committed.
        ids[i] := coalesce(earlier_ids[i],
                           (SELECT k.event_id FROM outbox_idempotency_keys AS k WHERE k.idempotency_key = scoped_keys[i]));
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox_store_idempotency_keys IS
    'Stores new idempotency keys. An event whose key, type and aggregate are known gets the first id. Internal.';

-- The payload is left out, because a retry often has a new timestamp in it.
-- Stored keys contain this value, so it must never change.
CREATE OR REPLACE FUNCTION outbox_fingerprint(event_type text, aggregate_id text, aggregate_name text)
RETURNS bigint
LANGUAGE sql IMMUTABLE
AS $$
    SELECT hashtextextended(coalesce($3, $2) COLLATE "C", hashtextextended($2 COLLATE "C", hashtextextended($1 COLLATE "C", 0)))
$$;
COMMENT ON FUNCTION outbox_fingerprint IS
    'A hash of the values that decide which endpoints receive an event. Internal.';

-- Ids that are drawn together are adjacent in every index, and are read together when their events are delivered. In a
-- large table, each random id would cost a page from the disk.
CREATE OR REPLACE FUNCTION outbox_uuid_v7()
RETURNS uuid
LANGUAGE sql PARALLEL SAFE
AS $$
    SELECT encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid()) PLACING
                                          substr(int8send((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 3) FROM 1), 52, 1), 53, 1), 'hex')::uuid
$$;
COMMENT ON FUNCTION outbox_uuid_v7 IS 'Generates a version 7 UUID: Unix time in milliseconds and 74 random bits.';

CREATE OR REPLACE FUNCTION surehook_check_producer()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    PERFORM surehook_reject_forged_event(NEW.event_type, NEW.aggregate_id, NEW.aggregate_name, NEW.ordering_key, NEW.payload);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_check_producer IS
    'Rejects an alert, or a push to one of surehook''s repositories, from a role that may only publish.';

CREATE OR REPLACE FUNCTION surehook_reject_forged_event(event_type text, aggregate_id text, aggregate_name text,
    ordering_key text, payload bytea)
RETURNS void
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    -- In the producer functions, current_user is their owner.
    caller text := coalesce(nullif(current_setting('role'), 'none'), session_user);
    body jsonb;
    named text[];
    mentioned uuid[];
BEGIN
    -- Such a role can already redirect or silence any webhook.
    IF has_table_privilege(caller, 'endpoints', 'UPDATE') THEN
        RETURN;
    END IF;
    IF starts_with(event_type, 'surehook.') OR starts_with(aggregate_id, 'surehook.alerts/')
       OR starts_with(ordering_key, 'surehook.alerts/') THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I cannot publish this event: types that begin with "surehook." and keys that begin with "surehook.alerts/" are reserved', caller),
            HINT = 'Use a type and keys of your own, such as order.paid.';
    END IF;

    -- Only a role that writes the outbox's tables directly can lack this privilege, and it can create any delivery.
    IF NOT has_table_privilege('surehook_migrations', 'SELECT') THEN
        RETURN;
    END IF;
    -- An application can record pushes to repositories of its own, and can have its own table of that name.
    IF NOT EXISTS (SELECT FROM surehook_migrations WHERE component = 'repositories') THEN
        RETURN;
    END IF;
    IF has_table_privilege(caller, 'repository_refs', 'INSERT') OR NOT has_table_privilege('repositories', 'SELECT') THEN
        RETURN;
    END IF;
    -- Receivers may accept JSON that PostgreSQL rejects, and other spellings of an id.
    BEGIN
        -- Unlike `jsonb`, `json` keeps repeated keys and accepts any number. Some receivers ignore the case of keys.
        named := ARRAY(
            SELECT field.value FROM json_each(convert_from(payload, 'UTF8')::json) AS part,
                   json_each_text(CASE json_typeof(part.value) WHEN 'object' THEN part.value END) AS field
             WHERE lower(part.key) = 'repository' AND lower(field.key) IN ('id', 'name'));
        body := convert_from(payload, 'UTF8')::jsonb;
    EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
        body := NULL;
    END;
    mentioned := ARRAY(SELECT id[1]::uuid FROM regexp_matches(
        replace(lower(concat_ws(' ', aggregate_id, ordering_key, array_to_string(named, ' '), body, encode(payload, 'escape'))), '-', ''),
        '\m[0-9a-f]{32}\M', 'g') AS id);
    IF EXISTS (SELECT FROM repositories AS r
                WHERE r.repository_id = ANY (mentioned) OR r.name = ANY (named || aggregate_name)
                   OR body IS NULL AND position('\x5c75'::bytea IN payload) > 0) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I cannot publish this event: only surehook records pushes to its repositories', caller),
            HINT = 'Push with git, or use an event type of your own.';
    END IF;
END $$;
COMMENT ON FUNCTION surehook_reject_forged_event IS
    'Internal. Rejects an alert, or a push to one of surehook''s repositories, from a role that may only publish.';
