-- PostgreSQL parses a trigger's WHEN condition again for every statement, and outbox_publish inserts one row in each.
-- A function's conditions are parsed once per connection, so the other trigger of the staged events takes over the check
-- for reserved events. The check remains in a trigger, so that it also covers a role that inserts rows directly.

CREATE FUNCTION surehook_reject_forged_event(event_type text, aggregate_id text, aggregate_name text, ordering_key text,
                                             payload bytea) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- In the producer functions, current_user is their owner.
    caller text := coalesce(nullif(current_setting('role'), 'none'), session_user);
    body jsonb;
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
        body := convert_from(payload, 'UTF8')::jsonb;
    EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
        body := NULL;
    END;
    mentioned := ARRAY(SELECT id[1]::uuid FROM regexp_matches(
        replace(lower(concat_ws(' ', aggregate_id, ordering_key, coalesce(body::text, encode(payload, 'escape')))), '-', ''),
        '\m[0-9a-f]{32}\M', 'g') AS id);
    IF EXISTS (SELECT FROM repositories AS r
                WHERE r.repository_id = ANY (mentioned) OR r.name IN (aggregate_name, body #>> '{repository,name}')
                   OR body IS NULL AND position('\x5c75'::bytea IN payload) > 0) THEN
        RAISE insufficient_privilege USING
            MESSAGE = format('role %I cannot publish this event: only surehook records pushes to its repositories', caller),
            HINT = 'Push with git, or use an event type of your own.';
    END IF;
END $$;
COMMENT ON FUNCTION surehook_reject_forged_event IS
    'Internal. Rejects an alert, or a push to one of surehook''s repositories, from a role that may only publish.';
-- A trigger calls it as any role that inserts events, so default privileges must not withhold it.
GRANT EXECUTE ON FUNCTION surehook_reject_forged_event TO PUBLIC;

CREATE OR REPLACE FUNCTION surehook_check_producer() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM surehook_reject_forged_event(NEW.event_type, NEW.aggregate_id, NEW.aggregate_name, NEW.ordering_key, NEW.payload);
    RETURN NULL;
END $$;

-- The function keeps its name, by which the sweep finds the sequence, also that of the previous release.
CREATE OR REPLACE FUNCTION outbox_check_staged_id() RETURNS trigger
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    drawn_id bigint := NEW.staged_id;
BEGIN
    -- The same condition as that of the trigger outbox_events_reserved.
    IF NEW.event_type IN ('RepositoryPushed', 'push') OR starts_with(NEW.event_type, 'surehook.')
       OR starts_with(NEW.aggregate_id, 'surehook.alerts/') OR starts_with(NEW.ordering_key, 'surehook.alerts/') THEN
        PERFORM surehook_reject_forged_event(NEW.event_type, NEW.aggregate_id, NEW.aggregate_name, NEW.ordering_key, NEW.payload);
    END IF;

    -- As in outbox_check_sequence.
    IF current_setting('transaction_isolation') = 'serializable' AND drawn_id > 1 THEN
        RETURN NEW;
    END IF;
    PERFORM FROM outbox_identity WHERE staged_floor >= drawn_id
    UNION ALL
    (SELECT FROM outbox_staged_events WHERE staged_id >= drawn_id ORDER BY staged_id LIMIT 1);
    IF NOT FOUND THEN
        RETURN NEW;
    END IF;
    -- A row that is loaded with its id, as from a dump, keeps it.
    BEGIN
        IF currval(TG_ARGV[0]) <> drawn_id THEN
            RETURN NEW;
        END IF;
    EXCEPTION WHEN object_not_in_prerequisite_state THEN
        RETURN NEW;
    END;
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, TG_RELID, TG_ARGV[1]);
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, 'outbox_identity', 'staged_floor');
    NEW.staged_id := nextval(TG_ARGV[0]);
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_check_staged_id IS
    'Internal. Rejects a forged event, and draws a staged_id again if it is not above those of earlier events. It has the arguments of outbox_check_sequence.';

DROP TRIGGER outbox_staged_events_reserved ON outbox_staged_events;
