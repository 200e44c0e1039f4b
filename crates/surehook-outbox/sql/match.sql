-- Finds the endpoints that receive an event, by their scopes and event types.

-- The endpoints with the scope * are counted once per statement. Comparing 50 costs about as much as using the index.
-- BETWEEN and ORDER BY keep the planner from counting with a sequential scan, which could read every other endpoint
-- first.
CREATE OR REPLACE FUNCTION outbox_subscribed_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean)
LANGUAGE sql STABLE
AS $$
    SELECT s.endpoint_id, s.format, s.ordered, s.routed FROM outbox_selecting_endpoints($1, $2, $3) AS s
     WHERE (SELECT true FROM endpoints AS d WHERE d.endpoint_id = s.endpoint_id AND d.disabled_at IS NOT NULL) IS NULL
$$;
COMMENT ON FUNCTION outbox_subscribed_endpoints IS
    'The endpoints that get a delivery of a new event, and whether each needs a router. Omits disabled ones.';

CREATE OR REPLACE FUNCTION outbox_selecting_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean)
LANGUAGE sql STABLE
AS $$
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
       AND ($1 <> 'RepositoryPushed' OR NOT outbox_scope_omits_pushes(e.endpoint_id))
$$;
COMMENT ON FUNCTION outbox_selecting_endpoints IS
    'The endpoints whose scope and event types match an event, and whether each needs a router. Internal.';

CREATE OR REPLACE FUNCTION outbox_matching_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean)
LANGUAGE sql STABLE
AS $$
    SELECT s.endpoint_id, s.format, s.ordered FROM outbox_selecting_endpoints($1, $2, $3) AS s
$$;
COMMENT ON FUNCTION outbox_matching_endpoints IS
    'The endpoints that select an event of this type and aggregate, including disabled ones, which a backfill can '
    'serve. surehook.* events need an explicit subscription.';

CREATE OR REPLACE FUNCTION outbox_scoped_endpoints(aggregate_id text, aggregate_name text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE sql STABLE
AS $$
    SELECT * FROM outbox_find_by_scope($1, $2, true)
$$;
COMMENT ON FUNCTION outbox_scoped_endpoints IS 'The endpoints whose scopes include an aggregate, each once. Internal.';

CREATE OR REPLACE FUNCTION outbox_unscoped_endpoints(event_type text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE plpgsql STABLE ROWS 1
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = on
SET jit = off
SET search_path FROM CURRENT
AS $$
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
    ELSIF $1 = 'surehook.alert.follow_up' THEN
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
COMMENT ON FUNCTION outbox_unscoped_endpoints IS
    'The endpoints with the scope * whose event types may include this one, each once. Internal.';

CREATE OR REPLACE FUNCTION outbox_find_by_scope(aggregate_id text, aggregate_name text, includes_unscoped boolean)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE sql STABLE
AS $$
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
COMMENT ON FUNCTION outbox_find_by_scope IS
    'The endpoints whose scopes include an aggregate, each once, with or without those that have the scope *. '
    'Internal.';

-- A function of its own, because its callers disable the bitmap scan that a GIN index needs.
CREATE OR REPLACE FUNCTION outbox_listed_endpoints(aggregate_id text, aggregate_name text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE plpgsql STABLE ROWS 1
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = on
SET jit = off
SET search_path FROM CURRENT
AS $$
#variable_conflict use_column
DECLARE
    keys text[] := ARRAY(SELECT left($2, n) FROM generate_series(0, least(length($2), 64)) AS n) || $1;
BEGIN
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types
      FROM (SELECT * FROM endpoints
             WHERE scopes IS NOT NULL
               AND (jsonb_path_query_array(scopes, '$[*].aggregate_id') || jsonb_path_query_array(scopes, '$[*].prefix')) ?| keys
            OFFSET 0) AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) = ''
       AND EXISTS (SELECT FROM jsonb_array_elements(e.scopes) AS s (scope) WHERE outbox_scope_matches(s.scope, $1, $2))
       AND CASE WHEN e.scopes @> '[{"aggregate_id": "(exclusions)"}]'
                THEN NOT outbox_is_excluded(e.excluded_scopes, $1, $2) ELSE true END;
END $$;
COMMENT ON FUNCTION outbox_listed_endpoints IS
    'The endpoints with a list of scopes that includes an aggregate. Internal.';

CREATE OR REPLACE FUNCTION outbox_other_case_endpoints(aggregate_id text, aggregate_name text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE plpgsql STABLE ROWS 1
SET plan_cache_mode = force_generic_plan
SET enable_seqscan = off
SET enable_bitmapscan = on
SET jit = off
SET search_path FROM CURRENT
AS $$
#variable_conflict use_column
DECLARE
    keys text[] := ARRAY(SELECT left(lower($2 COLLATE "C"), n) FROM generate_series(0, least(length($2), 64)) AS n);
BEGIN
    -- The keys of groups start with a slash, which precedes the digit 0.
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" >= '/'
       AND outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" < '0'
       AND starts_with(lower($2 COLLATE "C"), lower(e.aggregate_group COLLATE "C") || '/')
       AND NOT starts_with($2, e.aggregate_group || '/');
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types
      FROM (SELECT * FROM endpoints
             WHERE scopes IS NOT NULL
               AND lower((jsonb_path_query_array(scopes, '$[*].prefix')::text) COLLATE "C")::jsonb ?| keys
            OFFSET 0) AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) = ''
       AND CASE WHEN EXISTS (SELECT FROM jsonb_array_elements(e.scopes) AS s (scope) WHERE outbox_scope_matches(s.scope, $1, $2))
                THEN false
                ELSE EXISTS (SELECT FROM jsonb_array_elements(e.scopes) AS s (scope) WHERE outbox_scope_matches_any_case(s.scope, $2)) END
       AND CASE WHEN e.scopes @> '[{"aggregate_id": "(exclusions)"}]'
                THEN NOT outbox_is_excluded(e.excluded_scopes, $1, $2) ELSE true END;
END $$;
COMMENT ON FUNCTION outbox_other_case_endpoints IS
    'The endpoints whose scopes include an aggregate only if case is ignored. Internal.';

CREATE OR REPLACE FUNCTION outbox_reserved_event_endpoints(event_type text, aggregate_id text, aggregate_name text)
RETURNS TABLE(endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE plpgsql STABLE ROWS 1
SET plan_cache_mode = force_generic_plan
SET jit = off
SET search_path FROM CURRENT
AS $$
#variable_conflict use_column
DECLARE
    subject uuid := substring($2 FROM '^surehook\.alerts/endpoint/([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12})$');
BEGIN
    RETURN QUERY
    SELECT s.endpoint_id, s.format, s.ordered, s.routed, s.event_types
      FROM (SELECT * FROM outbox_find_by_scope($2, $3, false) UNION ALL SELECT * FROM outbox_unscoped_endpoints($1)) AS s
     WHERE (SELECT e.owner IS NULL FROM endpoints AS e WHERE e.endpoint_id = s.endpoint_id)
       -- An update that arrives after its resolve would open the incident again.
       AND (s.ordered OR s.format <> 'pagerduty' OR $1 <> 'surehook.alert.update');
    -- A later owner with the same name gets no notices about an erased endpoint.
    IF subject IS NOT NULL THEN
        PERFORM FROM endpoints AS e JOIN outbox_purges AS j ON j.owner = e.owner
          WHERE e.endpoint_id = subject AND subject = ANY (j.owner_endpoint_ids);
        IF FOUND THEN
            RETURN;
        END IF;
    END IF;
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE starts_with($1, 'surehook.endpoint.') AND e.owner = (SELECT owner FROM endpoints WHERE endpoint_id = subject)
       AND e.state <> 'removed' AND $1 = ANY (e.event_types);
END $$;
COMMENT ON FUNCTION outbox_reserved_event_endpoints IS
    'The endpoints that may receive an alert or an event about an endpoint. One with an owner gets only the events '
    'about that owner''s endpoints, whatever its scope. Internal.';

CREATE OR REPLACE FUNCTION outbox_scope_key(state text, aggregate_id text, aggregate_group text, scopes jsonb)
RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE WHEN $1 = 'removed' THEN NULL
                WHEN $2 IS NOT NULL THEN '=' || $2
                WHEN $3 IS NULL THEN '*'
                WHEN $3 = '(multiple)' AND $4 IS NOT NULL THEN ''
                ELSE '/' || left($3, 500) END
$$;
COMMENT ON FUNCTION outbox_scope_key IS
    'The key of an endpoint in endpoints_by_scope_key. Lists have the smallest key. Internal.';

-- As a subquery, this would be initialized for every statement, also if no name has a group.
CREATE OR REPLACE FUNCTION outbox_group_keys(aggregate_name text)
RETURNS text[]
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE
SET search_path FROM CURRENT
AS $$
DECLARE
    parts text[] := string_to_array(left($1, 500), '/');
    keys text[];
BEGIN
    FOR depth IN 1..coalesce(cardinality(parts) - (length($1) <= 500)::integer, 0) LOOP
        keys[depth] := '/' || array_to_string(parts[:depth], '/');
    END LOOP;
    RETURN keys;
END $$;
COMMENT ON FUNCTION outbox_group_keys IS
    'The keys in endpoints_by_scope_key of the groups that contain a name. Internal.';

CREATE OR REPLACE FUNCTION outbox_scope_matches(scope jsonb, aggregate_id text, aggregate_name text)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
AS $$
    SELECT CASE WHEN starts_with($3, $1 ->> 'prefix') THEN substr($3, length($1 ->> 'prefix') + 1) ~ ($1 ->> 'regex')
                ELSE ($1 ->> 'aggregate_id' = $2) IS TRUE END
$$;
COMMENT ON FUNCTION outbox_scope_matches IS 'Whether an element of endpoints.scopes includes an aggregate. Internal.';

CREATE OR REPLACE FUNCTION outbox_scope_matches_any_case(scope jsonb, aggregate_name text)
RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path FROM CURRENT
AS $$
    SELECT CASE WHEN starts_with(lower($2 COLLATE "C"), lower(($1 ->> 'prefix') COLLATE "C"))
                THEN (substr($2, length($1 ->> 'prefix') + 1) COLLATE "C") ~* ($1 ->> 'regex')
                ELSE false END
$$;
COMMENT ON FUNCTION outbox_scope_matches_any_case IS
    'Whether an element of endpoints.scopes is a glob that matches a name if case is ignored. Internal.';

CREATE OR REPLACE FUNCTION outbox_scope_omits_pushes(endpoint uuid)
RETURNS boolean
LANGUAGE plpgsql STABLE
SET search_path FROM CURRENT
AS $$
BEGIN
    -- An earlier release changes a scope without clearing has_default_scope.
    RETURN EXISTS (SELECT FROM endpoints AS e
                    WHERE e.endpoint_id = endpoint AND e.has_default_scope AND e.aggregate_group = e.owner
                      AND (e.event_types && '{push,RepositoryPushed}') IS NOT TRUE
                      AND e.format NOT IN ('github', 'gitea', 'gitlab') AND e.expect_status IS NULL);
END $$;
COMMENT ON FUNCTION outbox_scope_omits_pushes IS
    'Internal. Whether an endpoint has its owner''s default scope, and no setting that asks for pushes.';

-- `*` also matches a slash, so a glob with a wildcard before its first slash can reach any group.
CREATE OR REPLACE FUNCTION outbox_scope_groups(aggregate_id text, aggregate_group text, scopes jsonb)
RETURNS TABLE(scope text, group_name text)
LANGUAGE sql IMMUTABLE PARALLEL SAFE ROWS 1
SET search_path FROM CURRENT
AS $$
    SELECT '*', NULL WHERE $1 IS NULL AND $2 IS NULL
    UNION ALL
    SELECT $1, split_part($1, '/', 1) WHERE strpos($1, '/') > 0
    UNION ALL
    SELECT $2 || '/*', split_part($2, '/', 1) WHERE $2 <> '(multiple)' OR $2 IS NOT NULL AND $3 IS NULL
    UNION ALL
    SELECT coalesce(l.glob, l.aggregate_id), CASE WHEN NOT x.has_early_wildcard THEN split_part(x.unescaped, '/', 1) END
      FROM jsonb_to_recordset($3) AS l (glob text, aggregate_id text),
           LATERAL (SELECT (l.glob ~ '^(\\.|[^\\/*?[{])*[*?[{]') IS TRUE,
                           coalesce(regexp_replace(l.glob, '\\(.)', '\1', 'g'), l.aggregate_id))
           AS x (has_early_wildcard, unescaped)
     WHERE $2 = '(multiple)' AND (x.has_early_wildcard OR strpos(x.unescaped, '/') > 0)
$$;
COMMENT ON FUNCTION outbox_scope_groups IS
    'For each scope of an endpoint that can select a name with a slash, the text before that slash, or NULL if the '
    'scope does not spell it out. Internal.';

CREATE OR REPLACE FUNCTION outbox_is_excluded(exclusions jsonb, aggregate_id text, aggregate_name text)
RETURNS boolean
LANGUAGE plpgsql STABLE
SET search_path FROM CURRENT
AS $$
BEGIN
    RETURN EXISTS (SELECT FROM jsonb_array_elements($1) AS s (scope)
                    WHERE CASE WHEN outbox_scope_matches(s.scope, $2, $3) THEN true
                               WHEN outbox_scope_matches_any_case(s.scope, $3) THEN outbox_ignores_case($3) END);
END $$;
COMMENT ON FUNCTION outbox_is_excluded IS
    'Whether an element of endpoints.excluded_scopes matches an aggregate. Internal.';

CREATE OR REPLACE FUNCTION outbox_subscribes_to(event_types text[], format text, event_type text)
RETURNS boolean
LANGUAGE sql STABLE
AS $$
    SELECT CASE WHEN $1 IS NULL THEN NOT starts_with($3, 'surehook.')
                WHEN starts_with($3, 'surehook.relay.') THEN (split_part($3, '.', 3) = $2 AND split_part($3, '.', 4) = ANY ($1)) IS TRUE
                WHEN $3 = ANY ($1) THEN true
                WHEN $3 = 'surehook.alert.follow_up' THEN ($2 = 'slack' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN $3 = 'surehook.alert.update' THEN ($2 IN ('slack', 'pagerduty') AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN starts_with($3, 'surehook.') THEN false
                WHEN '*' = ANY ($1) THEN true
                WHEN $3 <> 'RepositoryPushed' THEN array_to_string($1, '') ~ '[*?[{]' AND outbox_matches_type_glob($1, $3)
                WHEN $2 IN ('github', 'gitea', 'gitlab') THEN $1 && '{push,tag_push,create,delete}'::text[]
                ELSE 'push' = ANY ($1) END
$$;
COMMENT ON FUNCTION outbox_subscribes_to IS
    'Whether an endpoint''s event types include this one. push and the ref events of the forge formats are aliases of'
    ' RepositoryPushed. NAME selects surehook.relay.FORMAT.NAME, in that format only. surehook.alert also selects '
    'surehook.alert.follow_up in the slack format, and '
    'surehook.alert.update in the slack and pagerduty formats. No glob selects surehook.* events, and only * selects '
    'RepositoryPushed.';

CREATE OR REPLACE FUNCTION outbox_matches_type_glob(event_types text[], event_type text)
RETURNS boolean
LANGUAGE plpgsql IMMUTABLE
SET search_path FROM CURRENT
AS $$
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
COMMENT ON FUNCTION outbox_matches_type_glob IS
    'Whether a glob among these event types matches one. An invalid glob matches nothing. Internal.';

CREATE OR REPLACE FUNCTION outbox_type_keys(event_types text[])
RETURNS text[]
LANGUAGE sql IMMUTABLE PARALLEL SAFE
SET search_path FROM CURRENT
AS $$
    SELECT array_agg(CASE WHEN length(ending) > length(beginning) THEN '<' || right(ending, 64) ELSE '>' || left(beginning, 64) END)
      FROM unnest(coalesce($1, '{*}')) AS type,
           split_part(translate(type, '?[{', '***'), '*', 1) AS beginning,
           split_part(translate(type, '?[]{}', '*****'), '*', -1) AS ending
$$;
COMMENT ON FUNCTION outbox_type_keys IS
    'For each event type or glob, > and the text that its matches start with, or < and the text that they end with if'
    ' that is longer. Internal.';
