-- Functions about repositories, their forges and their pushes.

-- These functions run in every insert of a push, so no payload may make them fail. They call only built-in functions,
-- because a restore builds indexes with an empty search_path.
CREATE OR REPLACE FUNCTION surehook_push_field(payload bytea, name text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE STRICT COST 1000
SET search_path FROM CURRENT
AS $$
DECLARE
    header_end integer := position(',"before":' IN payload);
BEGIN
    -- In a captured push these fields precede the commits, which need not be parsed.
    IF header_end > 0 AND substr(payload, 1, 44) = '{"event_type":"RepositoryPushed","event_id":' THEN
        payload := substr(payload, 1, header_end - 1) || '}'::bytea;
    END IF;
    RETURN left(replace(convert_from(payload, getdatabaseencoding()), E'\\u0000', E'\\u0001')::json ->> name, 500);
EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_push_field IS
    'The first 500 characters of the ref or sequence of a push payload. NULL if the payload is not valid. Internal.';

CREATE OR REPLACE FUNCTION surehook_push_commits(payload bytea, digits integer)
RETURNS text[]
LANGUAGE plpgsql IMMUTABLE STRICT COST 2000
SET search_path FROM CURRENT
AS $$
DECLARE
    -- Each use of the argument would decompress a large payload again.
    bytes bytea := payload || ''::bytea;
    push jsonb;
    ids text[];
BEGIN
    -- JSON can also spell a letter of these keys as an escape sequence.
    IF position('"after"' IN bytes) = 0 AND position('"head_commit"' IN bytes) = 0 AND position('"commits"' IN bytes) = 0
       AND position(E'\\\\u00' IN bytes) = 0 THEN
        RETURN '{}';
    END IF;
    BEGIN
        push := replace(convert_from(bytes, getdatabaseencoding()), E'\\u0000', E'\\u0001')::jsonb;
        ids := ARRAY[left(push ->> 'after', digits), left(push #>> '{head_commit,id}', digits)];
        IF jsonb_typeof(push -> 'commits') = 'array' THEN
            FOR i IN 0 .. jsonb_array_length(push -> 'commits') - 1 LOOP
                ids := ids || left(push #>> ARRAY['commits', i::text, 'id'], digits);
            END LOOP;
        END IF;
        RETURN array_remove(ids, NULL);
    EXCEPTION WHEN data_exception OR program_limit_exceeded OR feature_not_supported THEN
        RETURN NULL;
    END;
END $$;
COMMENT ON FUNCTION surehook_push_commits IS
    'The leading digits of the commit ids in a push payload. Empty or NULL if the payload is not valid. Internal.';

CREATE OR REPLACE FUNCTION surehook_is_forge_name(repository_name text)
RETURNS boolean
LANGUAGE plpgsql STABLE
SET search_path FROM CURRENT
AS $$
BEGIN
    -- A program can enqueue its own events with privileges on the outbox's tables alone.
    IF NOT (has_table_privilege('forges', 'SELECT') AND has_table_privilege('remotes', 'SELECT')
            AND has_table_privilege('repositories', 'SELECT')) THEN
        RETURN false;
    END IF;
    -- If two forges have an organization of this name, its case may be all that separates their endpoints.
    IF (SELECT count(DISTINCT f.url) FROM forges AS f
         WHERE starts_with(lower($1 COLLATE "C"), lower(f.org COLLATE "C") || '/')) <> 1 THEN
        RETURN false;
    END IF;
    RETURN NOT EXISTS (
        SELECT FROM repositories AS r LEFT JOIN remotes AS m USING (repository_id)
         WHERE r.name = $1 AND r.state NOT IN ('deleted', 'detached') AND m.connection_id IS NULL);
END $$;
COMMENT ON FUNCTION surehook_is_forge_name IS
    'Whether a name is in the organization of a forge connection, and no other kind of repository has it. Internal.';

-- The outbox has no names that ignore case, so its migration defines this function as false, and its source files leave
-- the function to the server.
CREATE OR REPLACE FUNCTION outbox_ignores_case(aggregate_name text)
RETURNS boolean
LANGUAGE sql STABLE
AS $$
    SELECT strpos($1, '/') > 0 AND surehook_is_forge_name($1)
$$;
COMMENT ON FUNCTION outbox_ignores_case IS 'Whether globs select this name in any case. Internal.';

CREATE OR REPLACE FUNCTION surehook_notify_schedule()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    NOTIFY surehook_schedule;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_notify_schedule IS 'Wakes the tasks that sleep until a stored time. Internal.';

-- A trigger also covers the webhooks and polls of the previous release during a rolling upgrade.
CREATE OR REPLACE FUNCTION surehook_track_waiting_push()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    IF NEW.paused THEN
        NEW.waiting_since := NULL;
        NEW.is_poll_slow := false;
    ELSIF NEW.signals > OLD.signals AND NEW.last_hook_at IS DISTINCT FROM OLD.last_hook_at THEN
        NEW.waiting_since := coalesce(OLD.waiting_since, now());
    ELSIF NEW.last_poll_at > OLD.last_poll_at THEN
        NEW.is_poll_slow := false;
        IF OLD.waiting_since IS NOT NULL AND (NEW.problem IS NULL OR NEW.problem = 'refs_missing') THEN
            -- The remaining signals arrived during this poll.
            NEW.waiting_since := CASE WHEN NEW.signals > 0 THEN now() END;
        END IF;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_track_waiting_push IS
    'Internal. Starts the wait of a remote at a webhook, and ends it at a successful fetch.';
