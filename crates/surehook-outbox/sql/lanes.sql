-- Creates lanes, and appends deliveries to them.

-- Missing lanes are inserted in (endpoint, key) order, then all lanes are locked in lane_id order, so two single calls
-- cannot deadlock. Sequence numbers and the time are taken under those locks. A held lane gets no deliveries: its
-- holder reads the events from outbox_events. A lane of size 0 is held from now on.
--
-- For each lane, last_seqs has the number before its new deliveries, or NULL if it gets none.
CREATE OR REPLACE FUNCTION outbox_reserve_deliveries(endpoints uuid[], keys text[], sizes integer[], event_ids uuid[],
    OUT at timestamptz, OUT lane_ids bigint[], OUT last_seqs bigint[])
RETURNS record
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
DECLARE
    places tid[];
    lane record;
BEGIN
    <<attempt>>
    WHILE endpoints IS NOT NULL LOOP
        lane_ids := ARRAY(SELECT (SELECT k.lane_id FROM outbox_lane_keys AS k WHERE k.endpoint_id = endpoints[i] AND k.ordering_key = keys[i])
                            FROM generate_subscripts(endpoints, 1) AS i);
        IF array_position(lane_ids, NULL) IS NOT NULL THEN
            PERFORM outbox_make_lanes(array_agg(endpoints[i]), array_agg(keys[i]), event_ids)
               FROM generate_subscripts(endpoints, 1) AS i WHERE lane_ids[i] IS NULL;
            CONTINUE;
        END IF;
        places := array_fill(NULL::tid, ARRAY[cardinality(endpoints)]);
        last_seqs := array_fill(NULL::bigint, ARRAY[cardinality(endpoints)]);
        FOR lane IN SELECT w.i, l.* FROM (SELECT i FROM generate_subscripts(lane_ids, 1) AS i ORDER BY lane_ids[i]) AS w
                      LEFT JOIN LATERAL (SELECT x.ctid AS place, x.held_since, x.last_seq FROM outbox_lanes AS x
                                          WHERE x.lane_id = lane_ids[w.i] ORDER BY x.turn DESC LIMIT 1 FOR UPDATE) AS l ON true LOOP
            -- Retention deleted an idle lane in between.
            CONTINUE attempt WHEN lane.place IS NULL;
            places[lane.i] := lane.place;
            CONTINUE WHEN lane.held_since IS NOT NULL OR sizes[lane.i] = 0;
            last_seqs[lane.i] := lane.last_seq;
        END LOOP;
        EXIT;
    END LOOP;
    at := clock_timestamp();
    UPDATE outbox_lanes AS l
       SET last_seq = l.last_seq + sizes[i],
           held_since = CASE WHEN sizes[i] = 0 THEN at END,
           ready_at = coalesce(l.ready_at, CASE WHEN sizes[i] > 0 THEN at END)
      FROM unnest(places) WITH ORDINALITY AS u (place, i)
     WHERE l.ctid = u.place AND l.held_since IS NULL;
END $$;
COMMENT ON FUNCTION outbox_reserve_deliveries IS
    'Creates and locks lanes, and reserves the numbers of their new deliveries. Internal.';

CREATE OR REPLACE FUNCTION outbox_extend_lanes(endpoints uuid[], keys text[], sizes integer[], event_ids uuid[],
    worker uuid, claim_endpoints uuid[], claim_leases_ms integer[], OUT at timestamptz, OUT lane_ids bigint[],
    OUT last_seqs bigint[], OUT claimed outbox_lanes[], OUT claimed_lanes integer[], OUT has_unclaimed boolean)
RETURNS record
LANGUAGE sql
SET search_path FROM CURRENT
AS $$
    SELECT r.at, r.lane_ids, r.last_seqs, NULL::outbox_lanes[], NULL::integer[], coalesce(cardinality($1), 0) > 0
      FROM outbox_reserve_deliveries($1, $2, $3, $4) AS r
$$;
COMMENT ON FUNCTION outbox_extend_lanes IS 'Unused. Release 0.12.0 still calls it.';

-- If another transaction is creating the same lane, this one waits for it, and then finds the lane.
CREATE OR REPLACE FUNCTION outbox_make_lanes(endpoint_ids uuid[], ordering_keys text[], event_ids uuid[])
RETURNS void
LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET jit = off
SET search_path FROM CURRENT
AS $$
BEGIN
    WITH made AS (
        INSERT INTO outbox_lane_keys AS made (endpoint_id, ordering_key, lane_id)
        SELECT e, k, nextval('outbox_lanes_lane_id_seq') FROM unnest(endpoint_ids, ordering_keys) AS u (e, k) ORDER BY e, k
        ON CONFLICT ON CONSTRAINT outbox_lane_keys_pkey DO NOTHING
        RETURNING made.endpoint_id, made.ordering_key, made.lane_id
    )
    -- The lane of one event of an endpoint that wants no order is named by its id, and is never held.
    INSERT INTO outbox_lanes (lane_id, endpoint_id, ordering_key, held_since) OVERRIDING SYSTEM VALUE
    SELECT m.lane_id, m.endpoint_id, m.ordering_key,
           (SELECT CASE WHEN m.ordering_key <> ALL (event_ids::text[]) THEN clock_timestamp() END FROM outbox_jobs AS j
             WHERE j.kind = 'backfill' AND j.state = 'running' AND j.endpoint_id = m.endpoint_id AND NOT j.settled)
      FROM made AS m;
END $$;
COMMENT ON FUNCTION outbox_make_lanes IS
    'Creates missing lanes. During an unsettled backfill of their endpoint they start held, unless their key is in '
    'event_ids or event_ids is NULL.';

-- ids, aggregate_ids and places have an element for each event, positions and webhooks for each delivery, and the other
-- arrays for each lane.
CREATE OR REPLACE FUNCTION outbox_insert_deliveries(ids uuid[], aggregate_ids text[], places tid[],
    positions integer[], webhooks text[], endpoints uuid[], starts integer[], sizes integer[], lane_ids bigint[],
    last_seqs bigint[], at timestamptz)
RETURNS boolean
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    -- OFFSET 0 keeps the hash from being computed once for each of its uses.
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
    SELECT lane_ids[l], last_seqs[l] + d - starts[l] + 1, outbox_uuid_v8(hash), ids[i], at, places[i], webhooks[d], aggregate_ids[i], at
      FROM (SELECT l, d, positions[d] AS i, outbox_delivery_hash(endpoints[l], ids[positions[d]], webhooks[d]) AS hash
              FROM (SELECT l, generate_series(starts[l], starts[l] + sizes[l] - 1) AS d
                      FROM generate_subscripts(lane_ids, 1) AS l WHERE last_seqs[l] IS NOT NULL) AS numbered OFFSET 0) AS hashed;
    RETURN FOUND;
END $$;
COMMENT ON FUNCTION outbox_insert_deliveries IS
    'Inserts deliveries under the numbers that outbox_reserve_deliveries reserved. Returns whether there were any. '
    'Internal.';

-- The id is derived, so that it survives a second capture after a restore. It is a version 8 UUID, because version 5
-- needs SHA-1, which PostgreSQL offers only through extensions.
CREATE OR REPLACE FUNCTION outbox_delivery_id(endpoint_id uuid, event_id uuid, webhook_name text)
RETURNS uuid
LANGUAGE sql IMMUTABLE PARALLEL SAFE STRICT
SET search_path FROM CURRENT
AS $$
    SELECT outbox_uuid_v8(h) FROM outbox_delivery_hash(endpoint_id, event_id, webhook_name) AS h
$$;
COMMENT ON FUNCTION outbox_delivery_id IS 'The delivery id of one webhook of one event at one endpoint.';

CREATE OR REPLACE FUNCTION outbox_delivery_hash(endpoint_id uuid, event_id uuid, webhook_name text)
RETURNS bytea
LANGUAGE sql STABLE PARALLEL SAFE STRICT
AS $$
    -- STABLE because convert_to is. Declared IMMUTABLE, this function would not be inlined.
    SELECT substr(sha256(uuid_send(endpoint_id) || uuid_send(event_id) || convert_to(webhook_name, 'UTF8')), 1, 16)
$$;
COMMENT ON FUNCTION outbox_delivery_hash IS 'The hash from which a delivery id is derived.';

-- A UUID from a name, as in RFC 9562 appendix B.2 (version 8 over SHA-256), which needs no extension. The hash is a
-- separate function, because PostgreSQL does not inline a function that uses an expensive argument twice.
CREATE OR REPLACE FUNCTION outbox_uuid_v8(h bytea)
RETURNS uuid
LANGUAGE sql IMMUTABLE PARALLEL SAFE STRICT
AS $$
    SELECT encode(set_byte(set_byte(h, 6, (get_byte(h, 6) & 15) | 128), 8, (get_byte(h, 8) & 63) | 128), 'hex')::uuid
$$;
COMMENT ON FUNCTION outbox_uuid_v8 IS 'Converts 16 bytes to a version 8 UUID.';

CREATE OR REPLACE FUNCTION outbox_set_lane_turn()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    NEW.turn := (NEW.last_seq + NEW.done_seq + NEW.epoch) / 32;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_set_lane_turn IS 'Maintains outbox_lanes.turn.';

CREATE OR REPLACE FUNCTION outbox_end_lane_wait()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    NEW.wait_code := NULL;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_end_lane_wait IS
    'Clears outbox_lanes.wait_code when the last_error that it stands for is replaced, whichever release does that.';

CREATE OR REPLACE FUNCTION outbox_forget_lane_keys()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    DELETE FROM outbox_lane_keys AS k USING gone AS g WHERE k.endpoint_id = g.endpoint_id AND k.ordering_key = g.ordering_key;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_forget_lane_keys IS 'Deletes the outbox_lane_keys rows of deleted lanes.';

-- Overlapping producers pass a lane's lock from one to the next, so SKIP LOCKED never finds it free. The caller holds
-- no other lock, and so cannot cause a deadlock. The choice is random among the locking transactions (xmax), so that
-- one long transaction with many lanes does not use up all turns.
CREATE OR REPLACE FUNCTION outbox_wait_for_lane(lane_ids bigint[], OUT lane_id bigint, OUT endpoint_id uuid)
RETURNS record
LANGUAGE plpgsql
SET lock_timeout = '500ms'
SET search_path FROM CURRENT
AS $$
DECLARE
    chosen bigint;
BEGIN
    SELECT c.id INTO chosen
      FROM (SELECT DISTINCT ON (l.locker) u.id FROM unnest(lane_ids) AS u (id)
             CROSS JOIN LATERAL (SELECT x.xmax::text AS locker FROM outbox_lanes AS x WHERE x.lane_id = u.id ORDER BY x.turn DESC LIMIT 1) AS l
             ORDER BY l.locker, random()) AS c
     ORDER BY random() LIMIT 1;
    SELECT x.lane_id, x.endpoint_id INTO lane_id, endpoint_id FROM outbox_lanes AS x WHERE x.lane_id = chosen ORDER BY x.turn DESC LIMIT 1 FOR UPDATE;
EXCEPTION WHEN lock_not_available THEN
    RETURN;
END $$;
COMMENT ON FUNCTION outbox_wait_for_lane IS
    'Waits for the row lock of one of these lanes. Returns NULLs after a timeout. Internal.';

CREATE OR REPLACE FUNCTION outbox_oldest_head(lane_ids bigint[], done_seqs bigint[])
RETURNS timestamptz
LANGUAGE plpgsql STABLE STRICT
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = off
SET jit = off
SET search_path FROM CURRENT
AS $$
BEGIN
    RETURN (SELECT min(head.created_at) FROM unnest(lane_ids, done_seqs) AS l (lane_id, done_seq)
             CROSS JOIN LATERAL (SELECT d.created_at FROM outbox_deliveries AS d
                                  WHERE d.lane_id = l.lane_id AND d.seq = l.done_seq + 1 LIMIT 1) AS head);
END $$;
COMMENT ON FUNCTION outbox_oldest_head IS
    'Internal. When the oldest of the next deliveries of these lanes was created.';
