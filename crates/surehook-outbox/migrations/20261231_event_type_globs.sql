-- Event types can be globs, such as order.*. They are interpreted here and stored as they were typed, so every client
-- has them, and a worker of an earlier release matches them too.
--
-- The scope usually leaves few endpoints whose event types must be compared. That is not true of the scope *, so if
-- many endpoints have it, an index of their event types finds them instead.

CREATE FUNCTION outbox_matches_type_glob(event_types text[], event_type text) RETURNS boolean
LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    glob text;
    literal text;
    regex text;
BEGIN
    FOREACH glob IN ARRAY event_types LOOP
        literal := split_part(translate(glob, '?[{', '***'), '*', 1);
        CONTINUE WHEN (literal <> glob AND starts_with(event_type, literal)) IS NOT TRUE;
        IF strpos(glob, '[') = 0 AND strpos(glob, '{') = 0 THEN
            -- A backslash is an ordinary character, because the class names of PHP contain it.
            IF event_type LIKE translate(replace(replace(replace(glob, '\', '\\'), '%', '\%'), '_', '\_'), '*?', '%_') THEN
                RETURN true;
            END IF;
            CONTINUE;
        END IF;
        -- The expression omits the literal start, so that endpoints share PostgreSQL's few cached ones.
        regex := regexp_replace(substr(glob, length(literal) + 1), '[\\.+^$|()]', '\\\&', 'g');
        regex := replace(replace(regex, '[\^', '[^'), '[!', '[^');
        regex := regexp_replace(regex, '\*(?![^[]*\])', '.*', 'g');
        regex := regexp_replace(regex, '\?(?![^[]*\])', '.', 'g');
        regex := translate(regexp_replace(regex, ',(?=[^{}]*})', '|', 'g'), '{}', '()');
        BEGIN
            IF (substr(event_type, length(literal) + 1) COLLATE "C") ~ ('^(?:' || regex || ')$') THEN
                RETURN true;
            END IF;
        EXCEPTION WHEN invalid_regular_expression THEN
            -- Any text was a valid event type in earlier releases, and one endpoint must not stop the others' events.
            NULL;
        END;
    END LOOP;
    RETURN false;
END $$;
COMMENT ON FUNCTION outbox_matches_type_glob IS 'Whether a glob among these event types matches one. An invalid glob matches nothing. Internal.';

CREATE OR REPLACE FUNCTION outbox_subscribes_to(event_types text[], format text, event_type text)
RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT CASE WHEN $1 IS NULL THEN NOT starts_with($3, 'surehook.')
                WHEN starts_with($3, 'surehook.relay.') THEN (split_part($3, '.', 3) = $2 AND split_part($3, '.', 4) = ANY ($1)) IS TRUE
                WHEN $3 = ANY ($1) THEN true
                WHEN starts_with($3, 'surehook.') THEN false
                WHEN '*' = ANY ($1) THEN true
                WHEN $3 <> 'RepositoryPushed' THEN array_to_string($1, '') ~ '[*?[{]' AND outbox_matches_type_glob($1, $3)
                WHEN $2 IN ('github', 'gitea', 'gitlab') THEN $1 && '{push,tag_push,create,delete}'::text[]
                ELSE 'push' = ANY ($1) END
$$;
COMMENT ON FUNCTION outbox_subscribes_to IS
    'Whether an endpoint''s event types include this one. push and the ref events of the forge formats are aliases of RepositoryPushed. NAME selects surehook.relay.FORMAT.NAME, in that format only. No glob selects surehook.* events, and only * selects RepositoryPushed.';
COMMENT ON COLUMN endpoints.event_types IS 'The subscribed event types, as names or globs. NULL: all except surehook.* events.';

CREATE FUNCTION outbox_type_keys(event_types text[]) RETURNS text[] LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
    SELECT array_agg(CASE WHEN length(ending) > length(beginning) THEN '<' || right(ending, 64) ELSE '>' || left(beginning, 64) END)
      FROM unnest(coalesce($1, '{*}')) AS type,
           split_part(translate(type, '?[{', '***'), '*', 1) AS beginning,
           split_part(translate(type, '?[]{}', '*****'), '*', -1) AS ending
$$;
COMMENT ON FUNCTION outbox_type_keys IS
    'For each event type or glob, > and the text that its matches start with, or < and the text that they end with if that is longer. Internal.';

CREATE INDEX endpoints_by_event_type ON endpoints USING gin (outbox_type_keys(event_types) COLLATE "C") WITH (fastupdate = off)
    WHERE aggregate_id IS NULL AND aggregate_group IS NULL;

CREATE FUNCTION outbox_unscoped_endpoints(event_type text)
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
    END IF;
    -- Without OFFSET, the planner could read all endpoints through an index of their scopes.
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routed, e.event_types
      FROM (SELECT endpoint_id, format, ordered, routing IS NOT NULL AS routed, event_types, state FROM endpoints
             WHERE aggregate_id IS NULL AND aggregate_group IS NULL AND outbox_type_keys(event_types) COLLATE "C" && keys
            OFFSET 0) AS e
     WHERE e.state <> 'removed';
END $$;
COMMENT ON FUNCTION outbox_unscoped_endpoints IS 'The endpoints with the scope * whose event types may include this one, each once. Internal.';

-- As a subquery, this would be initialized for every statement, also if no name has a group.
CREATE FUNCTION outbox_group_keys(aggregate_name text) RETURNS text[] LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE AS $$
DECLARE
    parts text[] := string_to_array(left($1, 500), '/');
    keys text[];
BEGIN
    FOR depth IN 1..coalesce(cardinality(parts) - (length($1) <= 500)::integer, 0) LOOP
        keys[depth] := '/' || array_to_string(parts[:depth], '/');
    END LOOP;
    RETURN keys;
END $$;
COMMENT ON FUNCTION outbox_group_keys IS 'The keys in endpoints_by_scope_key of the groups that contain a name. Internal.';

CREATE FUNCTION outbox_find_by_scope(aggregate_id text, aggregate_name text, includes_unscoped boolean)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE sql STABLE AS $$
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" = ANY (
               ARRAY['=' || $1, CASE WHEN $3 THEN '*' END] || CASE WHEN strpos($2, '/') > 0 THEN outbox_group_keys($2) END)
       AND (e.aggregate_group IS NULL OR starts_with($2, e.aggregate_group || '/'))
    UNION ALL
    SELECT * FROM outbox_listed_endpoints($1, $2)
     WHERE (SELECT min(outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C") FROM endpoints AS e) = ''
    UNION ALL
    SELECT * FROM outbox_other_case_endpoints($1, $2) WHERE outbox_ignores_case($2)
$$;
COMMENT ON FUNCTION outbox_find_by_scope IS 'The endpoints whose scopes include an aggregate, each once, with or without those that have the scope *. Internal.';

CREATE OR REPLACE FUNCTION outbox_scoped_endpoints(aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE sql STABLE AS $$
    SELECT * FROM outbox_find_by_scope($1, $2, true)
$$;

-- The endpoints with the scope * are counted once per statement. Comparing 50 costs about as much as using the index.
-- BETWEEN and ORDER BY keep the planner from counting with a sequential scan, which could read every other endpoint first.
CREATE OR REPLACE FUNCTION outbox_subscribed_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean)
LANGUAGE sql STABLE AS $$
    SELECT e.endpoint_id, e.format, e.ordered, e.routed
      FROM (SELECT EXISTS (SELECT FROM (SELECT outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C"
                                          FROM endpoints AS e) AS k (key)
                            WHERE key BETWEEN '*' AND '*' ORDER BY key OFFSET 50 LIMIT 1) OFFSET 0) AS unscoped (are_many),
           LATERAL (SELECT * FROM outbox_find_by_scope($2, $3, NOT unscoped.are_many)
                    UNION ALL
                    SELECT * FROM outbox_unscoped_endpoints($1) WHERE unscoped.are_many
                    OFFSET 0) AS e
     WHERE outbox_subscribes_to(e.event_types, e.format, $1)
$$;
