-- A glob also selects an aggregate in another case, if the aggregate's name ignores case. The outbox alone has no such
-- names, and its plans omit the additional branch. The server replaces outbox_ignores_case for the names of forges.

CREATE FUNCTION outbox_ignores_case(aggregate_name text) RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT false
$$;
COMMENT ON FUNCTION outbox_ignores_case IS 'Whether globs select this name in any case. Internal.';

CREATE FUNCTION outbox_scope_matches_any_case(scope jsonb, aggregate_name text)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
    SELECT CASE WHEN starts_with(lower($2 COLLATE "C"), lower(($1 ->> 'prefix') COLLATE "C"))
                THEN (substr($2, length($1 ->> 'prefix') + 1) COLLATE "C") ~* ($1 ->> 'regex')
                ELSE false END
$$;
COMMENT ON FUNCTION outbox_scope_matches_any_case IS 'Whether an element of endpoints.scopes is a glob that matches a name if case is ignored. Internal.';

CREATE INDEX endpoints_by_lowercase_prefix ON endpoints
 USING gin ((lower((jsonb_path_query_array(scopes, '$[*].prefix')::text) COLLATE "C")::jsonb))
  WITH (fastupdate = off) WHERE scopes IS NOT NULL;

CREATE FUNCTION outbox_other_case_endpoints(aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE plpgsql STABLE ROWS 1
SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET enable_bitmapscan = on SET jit = off AS $$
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
                ELSE EXISTS (SELECT FROM jsonb_array_elements(e.scopes) AS s (scope) WHERE outbox_scope_matches_any_case(s.scope, $2)) END;
END $$;
COMMENT ON FUNCTION outbox_other_case_endpoints IS 'The endpoints whose scopes include an aggregate only if case is ignored. Internal.';

CREATE OR REPLACE FUNCTION outbox_scoped_endpoints(aggregate_id text, aggregate_name text)
RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
LANGUAGE sql STABLE AS $$
    SELECT e.endpoint_id, e.format, e.ordered, e.routing IS NOT NULL, e.event_types FROM endpoints AS e
     WHERE outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C" = ANY (
               ARRAY['=' || $1, '*'] || CASE WHEN strpos($2, '/') > 0 THEN ARRAY(
                   SELECT '/' || array_to_string(parts[:depth], '/')
                     FROM string_to_array(left($2, 500), '/') AS parts,
                          generate_series(1, cardinality(parts) - (length($2) <= 500)::integer) AS depth) END)
       AND (e.aggregate_group IS NULL OR starts_with($2, e.aggregate_group || '/'))
    UNION ALL
    SELECT * FROM outbox_listed_endpoints($1, $2)
     WHERE (SELECT min(outbox_scope_key(e.state, e.aggregate_id, e.aggregate_group, e.scopes) COLLATE "C") FROM endpoints AS e) = ''
    UNION ALL
    SELECT * FROM outbox_other_case_endpoints($1, $2) WHERE outbox_ignores_case($2)
$$;
