-- Functions that nothing calls.

CREATE OR REPLACE FUNCTION outbox_append_claimed(id uuid, type text, aggregate text, name text, key text, body bytea,
    endpoint uuid, lane_key text, worker uuid, version timestamptz, lease_ms integer)
RETURNS TABLE(lane_id bigint, endpoint_id uuid, epoch bigint, done_seq bigint, last_seq bigint, others boolean,
    delivery_id uuid, event_id uuid, event_type text, aggregate_id text, aggregate_name text, payload bytea,
    created_at timestamptz)
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
#variable_conflict use_column
DECLARE
    lease_end timestamptz := clock_timestamp() + lease_ms * interval '1 millisecond';
    hash bytea := outbox_delivery_hash(endpoint, id, type);
    lane bigint;
    place tid;
BEGIN
    LOOP
        SELECT k.lane_id INTO lane FROM outbox_lane_keys AS k WHERE k.endpoint_id = endpoint AND k.ordering_key = lane_key;
        EXIT WHEN FOUND;
        PERFORM outbox_make_lanes(ARRAY[endpoint], ARRAY[lane_key], ARRAY[id]);
    END LOOP;
    UPDATE outbox_lanes AS l
       SET last_seq = l.last_seq + 1, ready_at = lease_end, leased_until = lease_end, owner = worker, epoch = l.epoch + 1
     WHERE l.ctid = (SELECT x.ctid FROM outbox_lanes AS x WHERE x.lane_id = lane ORDER BY x.turn DESC LIMIT 1)
       AND coalesce(l.ready_at, l.held_since) IS NULL
       AND (SELECT e.state = 'active' AND e.updated_at = version FROM endpoints AS e WHERE e.endpoint_id = endpoint)
    RETURNING l.lane_id, l.endpoint_id, l.epoch, l.done_seq, l.last_seq,
              coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = endpoint) > l.updated_at, false),
              outbox_uuid_v8(hash), id, type, aggregate, name, body, clock_timestamp()
         INTO lane_id, endpoint_id, epoch, done_seq, last_seq, others, delivery_id, event_id, event_type, aggregate_id, aggregate_name, payload, created_at;
    IF FOUND THEN
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at)
        VALUES (id, type, aggregate, name, key, body, 1, created_at) RETURNING ctid INTO place;
        INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
        VALUES (lane, last_seq, delivery_id, id, created_at, place, type, aggregate, created_at);
        RETURN NEXT;
    END IF;
END $$;
COMMENT ON FUNCTION outbox_append_claimed IS
    'Records one event for one idle lane, and claims that lane. Unused since 0.10.0.';

CREATE OR REPLACE FUNCTION outbox_deduplicate_events(idempotency_keys text[], INOUT ids uuid[], OUT is_known boolean[])
RETURNS record
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    WITH first_use AS (
        INSERT INTO outbox_idempotency_keys AS keys (idempotency_key, event_id)
        SELECT DISTINCT ON (k) k, ids[i] FROM unnest(idempotency_keys) WITH ORDINALITY AS u (k, i)
         WHERE k IS NOT NULL ORDER BY k, i
        ON CONFLICT (idempotency_key) DO NOTHING
        RETURNING keys.idempotency_key, keys.event_id
    )
    SELECT array_agg(idempotency_keys[i] IS NOT NULL AND f.event_id IS DISTINCT FROM ids[i] ORDER BY i) INTO is_known
      FROM generate_subscripts(ids, 1) AS i LEFT JOIN first_use AS f ON f.idempotency_key = idempotency_keys[i];
    -- A statement of its own: it sees what a concurrent first use has committed.
    SELECT array_agg(CASE WHEN is_known[i] THEN (SELECT s.event_id FROM outbox_idempotency_keys AS s
                                                  WHERE s.idempotency_key = idempotency_keys[i]) ELSE ids[i] END ORDER BY i)
      INTO ids FROM generate_subscripts(ids, 1) AS i;
END $$;
COMMENT ON FUNCTION outbox_deduplicate_events IS 'Replaced by outbox_store_idempotency_keys. Internal.';

CREATE OR REPLACE FUNCTION outbox_fan_out_single(from_id bigint, worker uuid, offered_endpoints uuid[],
    offered_versions timestamptz[], offered_leases_ms integer[], OUT last_id bigint, OUT lane_id bigint,
    OUT endpoint_id uuid, OUT epoch bigint, OUT last_seq bigint, OUT others boolean, OUT delivery_id uuid,
    OUT event_id uuid, OUT event_type text, OUT aggregate_id text, OUT aggregate_name text, OUT payload bytea,
    OUT created_at timestamptz)
RETURNS record
LANGUAGE plpgsql
SET lock_timeout = '10ms'
SET search_path FROM CURRENT
AS $$
BEGIN
    IF NOT pg_try_advisory_xact_lock(1936223003, 'outbox_staged_events'::regclass::integer) THEN
        RETURN;
    END IF;
    SELECT s.last_id, s.lane_id, s.endpoint_id, s.epoch, s.last_seq, s.others, s.delivery_id,
           s.event_id, s.event_type, s.aggregate_id, s.aggregate_name, s.payload, s.created_at
      INTO STRICT last_id, lane_id, endpoint_id, epoch, last_seq, others, delivery_id,
           event_id, event_type, aggregate_id, aggregate_name, payload, created_at
      FROM outbox_fan_out_short(from_id, 9223372036854775807, 1, worker, 1, offered_endpoints, offered_versions, offered_leases_ms) AS s
     WHERE s.lane_id IS NOT NULL AND NOT s.has_unclaimed;
EXCEPTION WHEN no_data_found OR too_many_rows OR SQLSTATE 'SH020' OR lock_not_available OR deadlock_detected THEN
    last_id := NULL;
END $$;
COMMENT ON FUNCTION outbox_fan_out_single IS
    'For workers before 0.10.0. Fans out the only staged event, if that claims its only lane. Otherwise it changes '
    'nothing, and last_id is NULL.';

CREATE OR REPLACE FUNCTION outbox_enqueue_and_claim(event_type text, aggregate_id text, payload bytea, event_id uuid,
    aggregate_name text, ordering_key text, idempotency_key text, worker uuid, endpoint_ids uuid[],
    endpoint_versions timestamptz[], leases_ms bigint[])
RETURNS TABLE(enqueued_id uuid, already boolean, lane_id bigint, seq bigint, delivery_id uuid, created_at timestamptz,
    endpoint_id uuid, epoch bigint, others boolean)
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET search_path FROM CURRENT
AS $$
#variable_conflict use_column
DECLARE
    id uuid;
    is_known boolean;
    lanes bigint[];
    seqs bigint[];
    delivery_ids uuid[];
    at timestamptz;
BEGIN
    SELECT m.event_id, m.already INTO id, is_known
      FROM outbox_enqueue_many(ARRAY[$1], ARRAY[$2], ARRAY[$3], ARRAY[$4], ARRAY[$5], ARRAY[$6], ARRAY[$7]) AS m;
    -- The new deliveries are later than the transaction's start. If that was over an hour ago, the worker's poll finds
    -- them instead. A concurrently committed event with the same id also matches, but is not handed over: its delivery
    -- is not the last of its lane, or is in the lane of another key.
    SELECT array_agg(d.lane_id), array_agg(d.seq), array_agg(d.delivery_id), max(d.created_at) INTO lanes, seqs, delivery_ids, at
      FROM outbox_deliveries AS d
     WHERE NOT is_known AND d.event_id = id AND d.created_at >= now() AND d.created_at < now() + interval '1 hour';
    -- A lane with exactly one pending delivery was idle. This transaction has its row locked, so the ctid is stable.
    RETURN QUERY
    WITH claimed AS (
        UPDATE outbox_lanes AS l
           SET owner = worker, epoch = l.epoch + 1,
               leased_until = clock_timestamp() + leases_ms[array_position(endpoint_ids, l.endpoint_id)] * interval '1 millisecond',
               ready_at = clock_timestamp() + leases_ms[array_position(endpoint_ids, l.endpoint_id)] * interval '1 millisecond'
         WHERE l.ctid = ANY (ARRAY(SELECT (SELECT x.ctid FROM outbox_lanes AS x WHERE x.lane_id = w.lane_id ORDER BY x.turn DESC LIMIT 1)
                                     FROM unnest(lanes) AS w (lane_id)))
           AND l.owner IS NULL AND l.last_seq = l.done_seq + 1 AND l.endpoint_id = ANY (endpoint_ids)
           AND l.ordering_key IN (coalesce($6, $2), id::text)
           AND (SELECT e.state = 'active' AND e.updated_at = endpoint_versions[array_position(endpoint_ids, l.endpoint_id)]
                  FROM endpoints AS e WHERE e.endpoint_id = l.endpoint_id)
        RETURNING l.lane_id, l.last_seq, l.endpoint_id, l.epoch,
                  coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = l.endpoint_id) > l.updated_at, false) AS others
    )
    SELECT id, is_known, n.lane_id, n.seq, n.delivery_id, at, c.endpoint_id, c.epoch, c.others
      FROM (SELECT) AS one LEFT JOIN unnest(lanes, seqs, delivery_ids) AS n (lane_id, seq, delivery_id) ON true
      LEFT JOIN claimed AS c ON c.lane_id = n.lane_id AND c.last_seq = n.seq;
END $$;
COMMENT ON FUNCTION outbox_enqueue_and_claim IS
    'Like outbox_enqueue, and claims idle lanes for a worker in the producer''s process.';
