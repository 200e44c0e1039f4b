-- Some proxies respond with 404 while the receiver behind them is stopped, so an outage made dead letters.
-- A 404 from a URL that has worked is now transient. Stored endpoints keep counting it as a rejection.

ALTER TABLE endpoints
    ADD COLUMN not_found text NOT NULL DEFAULT 'reject' CHECK (not_found IN ('auto', 'reject')),
    ADD COLUMN url_changed_at timestamptz;
ALTER TABLE endpoints ALTER COLUMN not_found SET DEFAULT 'auto';
COMMENT ON COLUMN endpoints.not_found IS 'How a 404 counts: auto is a transient failure if the URL has worked, and reject is always a rejection.';
COMMENT ON COLUMN endpoints.url_changed_at IS 'When the URL last changed. Earlier successes were those of another URL.';

UPDATE endpoints SET retained_settings = retained_settings || '{"not_found": "reject"}' WHERE state <> 'removed';

-- At a low rate each batch has one event, and most of its time goes into starting statements that are written for thousands.
-- Any other case raises an error, which undoes the work so far.
CREATE FUNCTION outbox_fan_out_single(from_id bigint, worker uuid, offered_endpoints uuid[], offered_versions timestamptz[],
                                      offered_leases_ms integer[],
                                      OUT last_id bigint, OUT lane_id bigint, OUT endpoint_id uuid, OUT epoch bigint,
                                      OUT last_seq bigint, OUT others boolean, OUT delivery_id uuid, OUT event_id uuid,
                                      OUT event_type text, OUT aggregate_id text, OUT aggregate_name text, OUT payload bytea,
                                      OUT created_at timestamptz)
LANGUAGE plpgsql SET lock_timeout = '10ms' AS $$
#variable_conflict use_variable
DECLARE
    ordering_key text;
    lane_key text;
    offer integer;
    lease_end timestamptz;
    hash bytea;
    place tid;
BEGIN
    IF NOT pg_try_advisory_xact_lock(1936223003, 'outbox_staged_events'::regclass::integer) THEN
        RAISE lock_not_available;
    END IF;
    SELECT s.ctid, s.staged_id, s.event_id, s.event_type, s.aggregate_id, s.aggregate_name, s.ordering_key, s.payload
      INTO STRICT place, last_id, event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload
      FROM outbox_staged_events AS s WHERE s.staged_id >= from_id ORDER BY s.staged_id;
    -- This takes a transaction id before endpoints are read. The backfill of a new endpoint waits for all lower ids.
    DELETE FROM outbox_staged_events AS s WHERE s.ctid = place;
    IF NOT FOUND OR octet_length(payload) > 65536 THEN
        RAISE no_data_found;
    END IF;

    SELECT e.endpoint_id, CASE WHEN e.ordered THEN ordering_key ELSE event_id::text END,
           CASE WHEN e.format = 'native' AND NOT e.routed THEN array_position(offered_endpoints, e.endpoint_id) END
      INTO STRICT endpoint_id, lane_key, offer
      FROM outbox_subscribed_endpoints(event_type, aggregate_id, aggregate_name) AS e;
    IF offer IS NULL THEN
        RAISE no_data_found;
    END IF;
    LOOP
        SELECT k.lane_id INTO lane_id FROM outbox_lane_keys AS k WHERE k.endpoint_id = endpoint_id AND k.ordering_key = lane_key;
        EXIT WHEN FOUND;
        PERFORM outbox_make_lanes(ARRAY[endpoint_id], ARRAY[lane_key], ARRAY[event_id]);
    END LOOP;

    lease_end := clock_timestamp() + offered_leases_ms[offer] * interval '1 millisecond';
    UPDATE outbox_lanes AS l
       SET last_seq = l.last_seq + 1, ready_at = lease_end, leased_until = lease_end, owner = worker, epoch = l.epoch + 1
     WHERE l.ctid = (SELECT x.ctid FROM outbox_lanes AS x WHERE x.lane_id = lane_id ORDER BY x.turn DESC LIMIT 1)
       AND coalesce(l.ready_at, l.held_since) IS NULL
       AND (SELECT e.state = 'active' AND e.updated_at = offered_versions[offer] FROM endpoints AS e WHERE e.endpoint_id = endpoint_id)
    RETURNING l.epoch, l.last_seq, clock_timestamp(),
              coalesce((SELECT s.last_success_at FROM endpoint_successes AS s WHERE s.endpoint_id = endpoint_id) > l.updated_at, false)
         INTO STRICT epoch, last_seq, created_at, others;

    hash := outbox_delivery_hash(endpoint_id, event_id, event_type);
    delivery_id := outbox_uuid_v8(hash);
    INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, position_in_call, created_at)
    VALUES (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, 1, created_at) RETURNING ctid INTO place;
    INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, event_place, webhook_name, aggregate_id, created_at)
    VALUES (lane_id, last_seq, delivery_id, event_id, created_at, place, event_type, aggregate_id, created_at);
EXCEPTION WHEN no_data_found OR too_many_rows OR lock_not_available OR deadlock_detected THEN
    last_id := NULL;
END $$;
COMMENT ON FUNCTION outbox_fan_out_single IS 'Fans out the only staged event and claims its lane, if it has one endpoint, which is offered, and that lane is idle. Otherwise it changes nothing, and last_id is NULL. Needs the planner settings of a worker.';
