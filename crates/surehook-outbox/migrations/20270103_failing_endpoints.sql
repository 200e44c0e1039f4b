-- Tracks how long an endpoint has been failing, so that a dead one is disabled and the application can notify its owner.

ALTER TABLE endpoints
    ADD COLUMN disable_after_s integer CHECK (disable_after_s BETWEEN 1 AND 31536000),
    ADD COLUMN disabled_at timestamptz,
    ADD COLUMN resumed_at timestamptz;
COMMENT ON COLUMN endpoints.disable_after_s IS 'The endpoint is disabled after failing for this many seconds without a success. NULL: never.';
COMMENT ON COLUMN endpoints.disabled_at IS 'When it was disabled. A disabled endpoint is paused, and new events get no delivery to it.';
COMMENT ON COLUMN endpoints.resumed_at IS 'When it was last resumed. Earlier failures do not count toward disable_after_s.';
CREATE INDEX endpoints_disabled ON endpoints (endpoint_id) WHERE disabled_at IS NOT NULL;

CREATE TABLE outbox_uptime (
    is_only_row boolean PRIMARY KEY DEFAULT true CHECK (is_only_row),
    uptime_s double precision NOT NULL CHECK (uptime_s >= 0),
    checked_at timestamptz NOT NULL
);
COMMENT ON TABLE outbox_uptime IS 'A clock that advances only while a worker tracks failing endpoints, so that surehook''s outages do not count against them.';
COMMENT ON COLUMN outbox_uptime.is_only_row IS 'Limits the table to one row.';
COMMENT ON COLUMN outbox_uptime.uptime_s IS 'The clock''s value, in seconds.';
COMMENT ON COLUMN outbox_uptime.checked_at IS 'When it last advanced.';

CREATE TABLE endpoint_failures (
    endpoint_id uuid PRIMARY KEY,
    began_at timestamptz NOT NULL,
    failed_at timestamptz NOT NULL,
    failed_at_uptime_s double precision NOT NULL,
    counted_s double precision NOT NULL DEFAULT 0 CHECK (counted_s >= 0),
    cause text NOT NULL,
    reported text CHECK (reported IN ('failing', 'disabled'))
) WITH (fillfactor = 50);
COMMENT ON TABLE endpoint_failures IS 'The endpoints with an owner or disable_after_s whose requests have failed since their last success.';
COMMENT ON COLUMN endpoint_failures.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN endpoint_failures.began_at IS 'When the first of those requests started.';
COMMENT ON COLUMN endpoint_failures.failed_at IS 'When the latest one failed.';
COMMENT ON COLUMN endpoint_failures.failed_at_uptime_s IS 'That time, as outbox_uptime.uptime_s.';
COMMENT ON COLUMN endpoint_failures.counted_s IS 'The time between those failures that counts toward disable_after_s.';
COMMENT ON COLUMN endpoint_failures.cause IS 'The cause code of the latest one, such as http_500 or dns.';
COMMENT ON COLUMN endpoint_failures.reported IS 'The last transition: failing or disabled. NULL while the failure may be brief.';

CREATE FUNCTION outbox_describe_cause(cause text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE
        WHEN starts_with(cause, 'http_3') THEN format('it responds with a redirect (HTTP %s), which is not followed', substr(cause, 6))
        WHEN starts_with(cause, 'http_') THEN 'it responds with HTTP ' || substr(cause, 6)
        WHEN cause = 'connection_refused' THEN 'it refuses connections'
        WHEN cause = 'connection_lost' THEN 'it closes the connection without a response'
        WHEN cause = 'unreachable' THEN 'its host cannot be reached'
        WHEN cause = 'timeout' THEN 'it does not respond in time'
        WHEN cause = 'dns' THEN 'its host name cannot be resolved'
        WHEN cause = 'private_address' THEN 'its host has an address that is not public'
        WHEN cause = 'certificate_expired' THEN 'its TLS certificate has expired'
        WHEN cause = 'certificate_name' THEN 'its TLS certificate is for another host'
        WHEN starts_with(cause, 'certificate') THEN 'its TLS certificate is not trusted'
        WHEN cause = 'client_certificate' THEN 'it does not accept the client certificate'
        WHEN cause = 'tls' THEN 'the TLS handshake fails'
        WHEN cause = 'not_sent' THEN 'its URL or one of its headers is not valid'
        ELSE 'it sends no valid HTTP response' END
$$;
COMMENT ON FUNCTION outbox_describe_cause IS 'A cause code as a clause about an endpoint, for its owner. Internal.';

-- It stages the event itself, because a worker's role need not be allowed to call outbox_publish.
CREATE FUNCTION outbox_publish_transition(transition text, endpoint_id uuid, name text, owner text, cause text, began_at timestamptz)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    type text := 'surehook.endpoint.' || transition;
    key text := 'surehook.alerts/endpoint/' || endpoint_id;
    rfc_3339 text := 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"';
    message text := CASE transition
        WHEN 'failing' THEN format('Webhooks to the endpoint %s are failing because %s.', name, outbox_describe_cause(cause))
        WHEN 'disabled' THEN format('The endpoint %s was disabled because %s.', name, outbox_describe_cause(cause))
        ELSE format('Webhooks to the endpoint %s are being delivered again.', name) END;
BEGIN
    IF owner IS NULL THEN
        RETURN;
    END IF;
    INSERT INTO outbox_staged_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload)
    VALUES (outbox_uuid_v7(), type, key, key, key, convert_to(jsonb_build_object(
        'event_type', type, 'owner', owner, 'endpoint_id', endpoint_id, 'endpoint', name, 'cause', cause, 'message', message,
        'failing_since', to_char(began_at AT TIME ZONE 'UTC', rfc_3339),
        'occurred_at', to_char(clock_timestamp() AT TIME ZONE 'UTC', rfc_3339))::text, 'UTF8'));
    NOTIFY surehook_publish;
END $$;
COMMENT ON FUNCTION outbox_publish_transition IS 'Publishes that an endpoint with an owner is failing, was disabled or has recovered. Internal.';

CREATE FUNCTION outbox_end_backoff(endpoint uuid) RETURNS void LANGUAGE sql AS $$
    UPDATE outbox_lanes SET ready_at = clock_timestamp()
     WHERE ctid = ANY (ARRAY(SELECT ctid FROM outbox_lanes
                              WHERE endpoint_id = $1 AND ready_at > now() AND ready_at < 'infinity' AND owner IS NULL
                                FOR UPDATE SKIP LOCKED))
$$;
COMMENT ON FUNCTION outbox_end_backoff IS 'Makes the lanes of an endpoint that wait for a retry due. Internal.';

-- A trigger covers every statement that changes the state, including those of the previous release.
CREATE FUNCTION outbox_follow_state_change() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    first_failed_at timestamptz;
BEGIN
    IF NEW.state <> 'paused' THEN
        NEW.disabled_at := NULL;
    END IF;
    IF NEW.state = 'active' THEN
        NEW.resumed_at := clock_timestamp();
        -- Its retries can be hours apart.
        IF NEW.owner IS NOT NULL THEN
            PERFORM outbox_end_backoff(NEW.endpoint_id);
        END IF;
    ELSIF NEW.state = 'paused' AND NEW.owner IS NOT NULL AND NEW.disabled_at IS NULL
          AND outbox_is_gone(NEW.state_reason, NEW.gone_reason) THEN
        NEW.disabled_at := clock_timestamp();
        INSERT INTO endpoint_failures AS f (endpoint_id, began_at, failed_at, failed_at_uptime_s, cause, reported)
        VALUES (NEW.endpoint_id, NEW.disabled_at, NEW.disabled_at, 0, 'http_410', 'disabled')
            ON CONFLICT (endpoint_id) DO UPDATE SET failed_at = excluded.failed_at, cause = excluded.cause, reported = excluded.reported
        RETURNING f.began_at INTO first_failed_at;
        PERFORM outbox_publish_transition('disabled', NEW.endpoint_id, NEW.name, NEW.owner, 'http_410', first_failed_at);
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_follow_state_change IS 'Enables an endpoint that is resumed, and disables one with an owner that is paused for 410 Gone.';
CREATE TRIGGER endpoints_state_changed BEFORE UPDATE OF state ON endpoints FOR EACH ROW
    WHEN (NEW.state <> OLD.state) EXECUTE FUNCTION outbox_follow_state_change();

-- The functions below lock an endpoint before its row in endpoint_failures, as the trigger does, and skip a locked one.

CREATE FUNCTION outbox_count_failure(endpoint uuid, request_started_at timestamptz, request_failed_at timestamptz,
                                     request_cause text, uptime_s double precision, is_widespread boolean)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    e record;
    f endpoint_failures;
    failing_after_s double precision;
    gap_s double precision;
BEGIN
    SELECT name, owner, disable_after_s, resumed_at INTO e FROM endpoints
     WHERE endpoint_id = endpoint AND state = 'active' AND request_failed_at > coalesce(resumed_at, '-infinity')
       FOR NO KEY UPDATE SKIP LOCKED;
    IF NOT FOUND OR EXISTS (SELECT FROM endpoint_successes WHERE endpoint_id = endpoint AND last_success_at >= request_failed_at) THEN
        RETURN;
    END IF;
    INSERT INTO endpoint_failures (endpoint_id, began_at, failed_at, failed_at_uptime_s, cause)
    VALUES (endpoint, request_started_at, request_failed_at, uptime_s, request_cause) ON CONFLICT DO NOTHING;
    SELECT * INTO f FROM endpoint_failures WHERE endpoint_id = endpoint;

    failing_after_s := least(60, e.disable_after_s / 2.0);
    -- One long gap cannot use up the allowance, so a brief failure after an idle period disables nothing.
    gap_s := least(greatest(uptime_s - f.failed_at_uptime_s, 0), e.disable_after_s / 2.0);
    IF e.resumed_at > f.failed_at THEN
        f.counted_s := 0;
    ELSIF NOT is_widespread OR f.counted_s < failing_after_s THEN
        f.counted_s := f.counted_s + gap_s;
    END IF;

    IF f.counted_s >= failing_after_s AND f.reported IS DISTINCT FROM 'failing' THEN
        f.reported := 'failing';
        PERFORM outbox_publish_transition('failing', endpoint, e.name, e.owner, request_cause, f.began_at);
    END IF;
    IF f.counted_s >= e.disable_after_s AND NOT is_widespread THEN
        f.reported := 'disabled';
        UPDATE endpoints
           SET state = 'paused', state_reason = reason, gone_reason = reason, disabled_at = clock_timestamp(), updated_at = clock_timestamp()
          FROM format('it was disabled after failing since %s UTC; resume it, then backfill the events that it has missed',
                      to_char(f.began_at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI')) AS reason
         WHERE endpoint_id = endpoint;
        PERFORM outbox_publish_transition('disabled', endpoint, e.name, e.owner, request_cause, f.began_at);
    END IF;
    UPDATE endpoint_failures
       SET failed_at = greatest(failed_at, request_failed_at), failed_at_uptime_s = uptime_s, counted_s = f.counted_s,
           cause = request_cause, reported = f.reported
     WHERE endpoint_id = endpoint;
END $$;
COMMENT ON FUNCTION outbox_count_failure IS 'Counts a failed request, and reports or disables its endpoint if the failures have lasted long enough. Internal.';

CREATE FUNCTION outbox_settle_failures(uptime_s double precision) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    settled record;
BEGIN
    FOR settled IN
        SELECT f.endpoint_id, f.began_at, f.cause, f.reported, e.name, e.owner, e.state, x.has_recovered
          FROM endpoint_failures AS f JOIN endpoints AS e USING (endpoint_id) LEFT JOIN endpoint_successes AS s USING (endpoint_id)
         CROSS JOIN LATERAL (SELECT e.disabled_at IS NULL AND s.last_success_at > f.failed_at
                                    AND (f.reported IS DISTINCT FROM 'disabled' OR s.last_success_at > e.resumed_at) AS has_recovered) AS x
         WHERE x.has_recovered OR e.state = 'removed' OR e.owner IS NULL AND e.disable_after_s IS NULL
            -- No retry has confirmed the failure: it made a dead letter, or the receiver asked for a long wait.
            OR f.reported IS DISTINCT FROM 'failing' AND e.state = 'active' AND e.owner IS NOT NULL
               AND f.failed_at > coalesce(e.resumed_at, '-infinity') AND f.counted_s + uptime_s - f.failed_at_uptime_s > 180
           FOR NO KEY UPDATE OF e SKIP LOCKED
    LOOP
        IF settled.has_recovered OR settled.state = 'removed' OR settled.owner IS NULL THEN
            DELETE FROM endpoint_failures WHERE endpoint_id = settled.endpoint_id;
            CONTINUE WHEN settled.reported IS NULL OR settled.state = 'removed' OR settled.owner IS NULL;
            PERFORM outbox_publish_transition('recovered', settled.endpoint_id, settled.name, settled.owner, settled.cause, settled.began_at);
            PERFORM outbox_end_backoff(settled.endpoint_id);
        ELSE
            UPDATE endpoint_failures SET reported = 'failing' WHERE endpoint_id = settled.endpoint_id;
            PERFORM outbox_publish_transition('failing', settled.endpoint_id, settled.name, settled.owner, settled.cause, settled.began_at);
        END IF;
    END LOOP;
END $$;
COMMENT ON FUNCTION outbox_settle_failures IS 'Ends the failures of endpoints that have recovered, and reports those that last without further requests. Internal.';

CREATE FUNCTION outbox_track_failures(ids uuid[], succeeded_at timestamptz[], started_at timestamptz[], failed_at timestamptz[],
                                      causes text[], is_widespread boolean)
RETURNS boolean LANGUAGE plpgsql SET jit = off AS $$
DECLARE
    uptime double precision;
BEGIN
    -- A worker's role may lack privileges on the new tables, and needs none until an endpoint uses them.
    IF cardinality(ids) = 0 AND NOT EXISTS (SELECT FROM endpoints WHERE owner IS NOT NULL OR disable_after_s IS NOT NULL) THEN
        RETURN false;
    END IF;
    -- The recorder omits the successes within a second of the last one that it has stored.
    UPDATE endpoint_successes AS s SET last_success_at = least(later.at, clock_timestamp())
      FROM (SELECT x.endpoint_id, u.at FROM unnest(ids, succeeded_at) AS u (id, at)
             CROSS JOIN LATERAL (SELECT endpoint_id FROM endpoint_successes WHERE endpoint_id = u.id AND last_success_at < u.at
                                    FOR UPDATE SKIP LOCKED) AS x) AS later
     WHERE s.endpoint_id = later.endpoint_id;
    IF num_nonnulls(VARIADIC causes) = 0 AND NOT EXISTS (SELECT FROM endpoint_failures) THEN
        RETURN false;
    END IF;

    -- This row's lock lets one worker at a time decide the transitions. Workers call at least every 5 seconds, so a gap of
    -- 15 is an outage.
    INSERT INTO outbox_uptime AS u (uptime_s, checked_at) VALUES (0, clock_timestamp())
        ON CONFLICT (is_only_row) DO UPDATE
       SET checked_at = greatest(excluded.checked_at, least(u.checked_at, clock_timestamp())),
           uptime_s = u.uptime_s + CASE WHEN excluded.checked_at - u.checked_at BETWEEN '0' AND '15 seconds'
                                        THEN extract(epoch FROM excluded.checked_at - u.checked_at) ELSE 0 END
    RETURNING u.uptime_s INTO uptime;
    -- A success can precede a failure, and then ends the earlier run of failures first.
    PERFORM outbox_settle_failures(uptime);
    PERFORM outbox_count_failure(u.id, u.started, least(u.failed, clock_timestamp()), u.cause, uptime, is_widespread)
       FROM unnest(ids, started_at, failed_at, causes) AS u (id, started, failed, cause) WHERE u.cause IS NOT NULL;
    RETURN EXISTS (SELECT FROM endpoint_failures);
END $$;
COMMENT ON FUNCTION outbox_track_failures IS 'Applies the latest results of endpoints, and publishes their transitions. Returns whether any is failing. Internal: workers call it.';

CREATE OR REPLACE FUNCTION outbox_subscribes_to(event_types text[], format text, event_type text) RETURNS boolean
LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN $1 IS NULL THEN NOT starts_with($3, 'surehook.')
                WHEN starts_with($3, 'surehook.relay.') THEN (split_part($3, '.', 3) = $2 AND split_part($3, '.', 4) = ANY ($1)) IS TRUE
                WHEN $3 = ANY ($1) THEN true
                WHEN starts_with($3, 'surehook.') THEN (starts_with($3, 'surehook.endpoint.') AND $2 = 'native' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN '*' = ANY ($1) THEN true
                WHEN $3 <> 'RepositoryPushed' THEN array_to_string($1, '') ~ '[*?[{]' AND outbox_matches_type_glob($1, $3)
                WHEN $2 IN ('github', 'gitea', 'gitlab') THEN $1 && '{push,tag_push,create,delete}'::text[]
                ELSE 'push' = ANY ($1) END
$$;
COMMENT ON FUNCTION outbox_subscribes_to IS 'Whether an endpoint''s event types include this one. push and the ref events of the forge formats are aliases of RepositoryPushed. NAME selects surehook.relay.FORMAT.NAME, in that format only. In the native format, surehook.alert also selects surehook.endpoint.* events. No glob selects surehook.* events, and only * selects RepositoryPushed.';

CREATE OR REPLACE FUNCTION outbox_unscoped_endpoints(event_type text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE plpgsql STABLE ROWS 1
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = on SET jit = off AS $$
#variable_conflict use_column
DECLARE
    keys text[] := ARRAY['>'];
BEGIN
    FOR n IN 1..least(coalesce(length($1), 0), 64) LOOP
        keys := keys || ARRAY['>' || left($1, n), '<' || right($1, n)];
    END LOOP;
    -- The other names that outbox_subscribes_to accepts.
    IF $1 = 'RepositoryPushed' THEN
        keys := keys || '{>push,>tag_push,>create,>delete}'::text[];
    ELSIF starts_with($1, 'surehook.relay.') THEN
        keys := keys || ('>' || left(split_part($1, '.', 4), 64));
    ELSIF starts_with($1, 'surehook.endpoint.') THEN
        keys := keys || '>surehook.alert'::text;
    END IF;
    -- Without OFFSET, the planner could read all endpoints through an index of their scopes.
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routed, e.event_types
      FROM (SELECT endpoint_id, format, ordered, routing IS NOT NULL AS routed, event_types, state FROM endpoints
             WHERE aggregate_id IS NULL AND aggregate_group IS NULL AND outbox_type_keys(event_types) COLLATE "C" && keys
            OFFSET 0) AS e
     WHERE e.state <> 'removed';
END $$;

CREATE FUNCTION outbox_reserved_event_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE plpgsql STABLE ROWS 1 SET plan_cache_mode = force_generic_plan SET jit = off AS $$
#variable_conflict use_column
DECLARE
    subject uuid := substring($2 FROM '^surehook\.alerts/endpoint/([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})$');
BEGIN
    RETURN QUERY
    SELECT s.endpoint_id, s.format, s.ordered, s.routed, s.event_types
      FROM (SELECT * FROM outbox_find_by_scope($2, $3, false) UNION ALL SELECT * FROM outbox_unscoped_endpoints($1)) AS s
     WHERE (SELECT e.owner IS NULL FROM endpoints AS e WHERE e.endpoint_id = s.endpoint_id);
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE starts_with($1, 'surehook.endpoint.') AND e.owner = (SELECT owner FROM endpoints WHERE endpoint_id = subject)
       AND e.state <> 'removed' AND $1 = ANY (e.event_types);
END $$;
COMMENT ON FUNCTION outbox_reserved_event_endpoints IS 'The endpoints that may receive an alert or an event about an endpoint. One with an owner gets only the events about that owner''s endpoints, whatever its scope. Internal.';

CREATE FUNCTION outbox_selecting_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean) LANGUAGE sql STABLE AS $$
    SELECT e.endpoint_id, e.format, e.ordered, e.routed
      FROM (SELECT EXISTS (SELECT FROM (SELECT outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C"
                                          FROM endpoints AS e) AS k (key)
                            WHERE key BETWEEN '*' AND '*' ORDER BY key OFFSET 50 LIMIT 1),
                   starts_with($1, 'surehook.') AND NOT starts_with($1, 'surehook.relay.') OFFSET 0) AS given (has_many_unscoped, is_reserved),
           LATERAL (SELECT * FROM outbox_find_by_scope($2, $3, NOT given.has_many_unscoped) WHERE NOT given.is_reserved
                    UNION ALL
                    SELECT * FROM outbox_unscoped_endpoints($1) WHERE given.has_many_unscoped AND NOT given.is_reserved
                    UNION ALL
                    SELECT * FROM outbox_reserved_event_endpoints($1, $2, $3) WHERE given.is_reserved
                    OFFSET 0) AS e
     WHERE outbox_subscribes_to(e.event_types, e.format, $1)
$$;
COMMENT ON FUNCTION outbox_selecting_endpoints IS 'The endpoints whose scope and event types match an event, and whether each needs a router. Internal.';

CREATE OR REPLACE FUNCTION outbox_subscribed_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean) LANGUAGE sql STABLE AS $$
    SELECT s.endpoint_id, s.format, s.ordered, s.routed FROM outbox_selecting_endpoints($1, $2, $3) AS s
     WHERE (SELECT true FROM endpoints AS d WHERE d.endpoint_id = s.endpoint_id AND d.disabled_at IS NOT NULL) IS NULL
$$;
COMMENT ON FUNCTION outbox_subscribed_endpoints IS 'The endpoints that get a delivery of a new event, and whether each needs a router. Omits disabled ones.';

CREATE OR REPLACE FUNCTION outbox_matching_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean) LANGUAGE sql STABLE AS $$
    SELECT s.endpoint_id, s.format, s.ordered FROM outbox_selecting_endpoints($1, $2, $3) AS s
$$;
COMMENT ON FUNCTION outbox_matching_endpoints IS 'The endpoints that select an event of this type and aggregate, including disabled ones, which a backfill can serve. surehook.* events need an explicit subscription.';
