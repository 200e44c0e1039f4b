-- outbox_publish: the producer appends one row, and a worker fans it out after the commit.

-- No CHECK constraints: PostgreSQL compiles them for every INSERT, and outbox_publish validates with better messages.
-- No truncation by VACUUM: its exclusive lock would block producers.
CREATE TABLE outbox_staged_events (
    staged_id      bigint GENERATED ALWAYS AS IDENTITY (CACHE 1) PRIMARY KEY,
    staged_at      timestamptz NOT NULL DEFAULT clock_timestamp(),
    event_id       uuid NOT NULL,
    event_type     text NOT NULL,
    aggregate_id   text NOT NULL,
    aggregate_name text NOT NULL,
    ordering_key   text NOT NULL,
    payload        bytea NOT NULL
) WITH (vacuum_truncate = false, toast.vacuum_truncate = false, vacuum_index_cleanup = on,
        autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, autovacuum_vacuum_cost_delay = 0);
COMMENT ON TABLE outbox_staged_events IS 'Published events that await fan-out. A worker moves them to outbox_events.';
COMMENT ON COLUMN outbox_staged_events.staged_id IS 'The order of the outbox_publish calls. Relies on a sequence cache of 1.';
COMMENT ON COLUMN outbox_staged_events.staged_at IS 'When outbox_publish was called.';
COMMENT ON COLUMN outbox_staged_events.event_id IS 'The id that outbox_publish returned.';
COMMENT ON COLUMN outbox_staged_events.event_type IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_staged_events.aggregate_id IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_staged_events.aggregate_name IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_staged_events.ordering_key IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_staged_events.payload IS 'The JSON text in UTF-8.';
DO $$
BEGIN
    ALTER TABLE outbox_staged_events ALTER COLUMN payload SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
    NULL;
END $$;

-- Advisory locks have the table's OID as their second key. The first key is one of:
--   1936223001  wake-up: exclusive while a worker sleeps, shared by producers that did not notify
--   1936223002  held by the one worker that uses the wake-up lock
--   1936223003  held during a batch
CREATE FUNCTION outbox_publish(
    event_type text, aggregate_id text, payload jsonb,
    event_id uuid DEFAULT NULL, ordering_key text DEFAULT NULL, idempotency_key text DEFAULT NULL, aggregate_name text DEFAULT NULL
) RETURNS uuid LANGUAGE plpgsql AS $$
DECLARE
    body bytea := convert_to(payload::text, 'UTF8');
    id uuid := coalesce(event_id, outbox_uuid_v7());
    first_id uuid;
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
        INSERT INTO outbox_idempotency_keys (idempotency_key, event_id) VALUES (outbox_publish.idempotency_key, id) ON CONFLICT DO NOTHING;
        EXIT WHEN FOUND;
        SELECT k.event_id INTO first_id FROM outbox_idempotency_keys AS k WHERE k.idempotency_key = outbox_publish.idempotency_key;
        IF FOUND THEN
            RETURN first_id;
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
COMMENT ON FUNCTION outbox_publish IS 'Publishes an event in the caller''s transaction and returns its id. It is delivered if and only if the transaction commits.';

-- Fans out the oldest staged events between two ids, either of only_keys or of all ordering keys except skipped_keys.
--
-- Order: a batch takes, for each of its keys, a prefix of the rows in one snapshot. DELETE waits for a concurrent batch that has
-- some of them, so nothing overtakes. The advisory lock only saves workers from that wait.
--
-- A small batch of at most claim_events_max events also claims idle lanes for `worker`, which saves a commit before the request.
-- The offered endpoints must still have the settings version that the worker knows.
--
-- Returns one row per claimed lane, or one row with a NULL lane_id. `outcome` is one of:
--   done    all selected events were fanned out        more    further events are waiting
--   busy    another worker is running a batch          locked  a lock was not granted in time, and nothing was changed
CREATE FUNCTION outbox_fan_out_staged(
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
    bytes_max CONSTANT integer := 8 * 1024 * 1024;
    -- Events times the endpoints that they are compared with.
    matches_max CONSTANT integer := 50000;
    claim_bytes_max CONSTANT integer := 64 * 1024;
    chosen bigint[];
    sizes integer[];
    ids uuid[];
    types text[];
    aggregates text[];
    names text[];
    keys text[];
    payloads bytea[];
    bytes bigint;
    fitting integer;
    claim_endpoints uuid[];
    recorded record;
BEGIN
    outcome := 'done';
    events := 0;
    IF only_keys IS NULL AND NOT pg_try_advisory_xact_lock(1936223003, 'outbox_staged_events'::regclass::integer) THEN
        outcome := 'busy';
        RETURN NEXT;
        RETURN;
    END IF;
    PERFORM set_config('lock_timeout', lock_timeout_ms::text, true);

    SELECT array_agg(staged_id), array_agg(size), array_agg(event_id), array_agg(aggregate_id) INTO chosen, sizes, ids, aggregates
      FROM (SELECT s.staged_id, octet_length(s.payload) AS size, s.event_id, s.aggregate_id FROM outbox_staged_events AS s
             WHERE s.staged_id BETWEEN from_id AND until_id
               AND (only_keys IS NULL OR s.ordering_key IN (SELECT unnest(only_keys)))
               AND (skipped_keys IS NULL OR s.ordering_key NOT IN (SELECT unnest(skipped_keys)))
             ORDER BY s.staged_id LIMIT events_max) AS oldest;
    IF chosen IS NULL THEN
        RETURN NEXT;
        RETURN;
    END IF;
    IF cardinality(chosen) > 1 THEN
        -- A batch also ends before a repeated event id: the events of a batch share created_at, which completes their primary key.
        SELECT greatest(1, least(
                   cardinality(chosen),
                   (SELECT min(i) - 1 FROM (SELECT i, sum(size) OVER (ORDER BY i) AS total, min(i) OVER (PARTITION BY id) AS first
                                              FROM unnest(sizes, ids) WITH ORDINALITY AS u (size, id, i)) AS w
                     WHERE total > bytes_max OR first < i),
                   matches_max / ((SELECT count(*) FROM endpoints AS e WHERE e.state <> 'removed' AND e.aggregate_id IS NULL)
                                  + (SELECT coalesce(max(scoped), 1)
                                       FROM (SELECT count(*) AS scoped FROM endpoints AS e
                                              WHERE e.state <> 'removed' AND e.aggregate_id = ANY (aggregates) GROUP BY e.aggregate_id) AS g))))
          INTO fitting;
        IF fitting < cardinality(chosen) OR fitting = events_max THEN
            outcome := 'more';
            chosen := chosen[1:fitting];
        END IF;
    END IF;

    WITH taken AS (DELETE FROM outbox_staged_events AS s WHERE s.staged_id = ANY (chosen) RETURNING s.*)
    SELECT count(*), max(staged_id), sum(octet_length(payload)), array_agg(event_id), array_agg(event_type), array_agg(aggregate_id),
           array_agg(aggregate_name), array_agg(ordering_key), array_agg(payload)
      INTO events, last_id, bytes, ids, types, aggregates, names, keys, payloads
      FROM (SELECT * FROM taken ORDER BY staged_id) AS t;
    IF events = 0 THEN
        RETURN NEXT;
        RETURN;
    END IF;
    IF events <= claim_events_max AND bytes <= claim_bytes_max THEN
        claim_endpoints := ARRAY(SELECT (SELECT e.endpoint_id FROM endpoints AS e
                                          WHERE e.endpoint_id = offered_endpoints[i] AND e.state = 'active' AND e.updated_at = offered_versions[i])
                                   FROM generate_subscripts(offered_endpoints, 1) AS i);
    END IF;
    recorded := outbox_record_events(types, aggregates, payloads, ids, names, keys, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL,
                                     worker, claim_endpoints, offered_leases_ms);
    RETURN QUERY
    SELECT outcome, events, last_id, recorded.has_unclaimed, recorded.needs_router, l.lane_id, l.endpoint_id, l.epoch, l.done_seq, l.last_seq,
           coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = l.endpoint_id) > l.updated_at, false),
           outbox_uuid_v8(l.hash), ids[l.head], types[l.head], aggregates[l.head], names[l.head], payloads[l.head], recorded.at
      FROM (SELECT c.*, outbox_delivery_hash(c.endpoint_id, ids[c.head], types[c.head]) AS hash
              FROM unnest(coalesce(recorded.claimed_heads, '{NULL}'), recorded.claimed) AS c (head) OFFSET 0) AS l;
EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
    outcome := 'locked';
    last_id := NULL;
    events := 0;
    RETURN NEXT;
END $$;
COMMENT ON FUNCTION outbox_fan_out_staged IS 'Fans out one batch of published events. Internal: workers call it.';
