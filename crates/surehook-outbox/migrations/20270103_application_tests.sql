-- An application's tests need to see what it has published, and to start each test without earlier events and keys.

CREATE FUNCTION outbox_payload_json(payload bytea) RETURNS jsonb LANGUAGE plpgsql IMMUTABLE STRICT AS $$
BEGIN
    RETURN convert_from(payload, 'UTF8')::jsonb;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_payload_json IS 'A payload as jsonb, or NULL if it is not JSON. Internal.';

CREATE VIEW outbox_published_events AS
SELECT row_number() OVER (ORDER BY is_staged, created_at, number) AS position,
       event_id, event_type, aggregate_id, aggregate_name, ordering_key,
       outbox_payload_json(payload) AS payload, payload AS body, is_staged
  FROM (SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload,
               false AS is_staged, created_at, position_in_call AS number
          FROM outbox_events
        UNION ALL
        SELECT event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, true, NULL, staged_id
          FROM outbox_staged_events) AS events
 WHERE NOT starts_with(event_type, 'surehook.');
COMMENT ON VIEW outbox_published_events IS
    'The application''s events, before and after fan-out. Meant for its tests: every query reads all events.';
COMMENT ON COLUMN outbox_published_events.position IS
    'Sorts staged events, and the events of one ordering key, as they were published. Fan-out can change the number.';
COMMENT ON COLUMN outbox_published_events.event_id IS 'The id that the producer function returned.';
COMMENT ON COLUMN outbox_published_events.event_type IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_published_events.aggregate_id IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_published_events.aggregate_name IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_published_events.ordering_key IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_published_events.payload IS 'The body, parsed. NULL if it is not JSON.';
COMMENT ON COLUMN outbox_published_events.body IS 'The exact bytes of the native body.';
COMMENT ON COLUMN outbox_published_events.is_staged IS 'Whether the event awaits fan-out.';

CREATE FUNCTION outbox_reset_for_tests() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    -- A setting or an argument would be no protection: a test suite that is given the wrong URL would pass it along.
    IF current_database() !~* '(^|[^[:alpha:]])test($|[^[:alpha:]])' THEN
        RAISE object_not_in_prerequisite_state USING
            MESSAGE = format('outbox_reset_for_tests: refusing to delete all events, because %I is not a test database', current_database()),
            HINT = 'The name of a test database contains the word "test", as in test_shop or shop_test.';
    END IF;
    -- Without --schema, a producer can have privileges on the tables.
    IF NOT (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = 'outbox_events'::regclass) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('outbox_reset_for_tests: role %I does not own surehook''s tables', current_user),
            HINT = 'Call it as the role that ran surehook migrate in this database.';
    END IF;

    -- In the order in which a worker fills them, so that a fan-out in progress leaves nothing behind.
    DELETE FROM outbox_staged_events;
    DELETE FROM outbox_jobs;
    DELETE FROM outbox_purges;
    DELETE FROM outbox_lanes;
    DELETE FROM outbox_events;
    DELETE FROM outbox_bodies;
    DELETE FROM outbox_deliveries;
    DELETE FROM outbox_attempts;
    DELETE FROM outbox_dlq;
    DELETE FROM endpoint_failures;
    DELETE FROM outbox_statistics;
    DELETE FROM outbox_unmatched_events;
    DELETE FROM outbox_idempotency_keys;
END $$;
COMMENT ON FUNCTION outbox_reset_for_tests IS
    'Deletes all events, their deliveries and all idempotency keys, and keeps endpoints. Only the owner of the tables can call it, and only in a database whose name contains the word "test".';
