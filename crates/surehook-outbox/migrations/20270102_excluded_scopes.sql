-- An endpoint's scopes can exclude aggregates.
--
-- Release 0.4.0 rewrites the column scopes at every change of an endpoint, and drops the elements that it does not know.
-- Exclusions therefore have their own column, and an element of scopes that 0.4.0 keeps turns them on. They
-- survive its other changes, and end if it replaces the scopes.

ALTER TABLE endpoints ADD COLUMN excluded_scopes jsonb CHECK (jsonb_typeof(excluded_scopes) = 'array');
COMMENT ON COLUMN endpoints.excluded_scopes IS 'An event must match none of these elements, which are like those of scopes. Applies only if scopes has the aggregate_id (exclusions).';

CREATE FUNCTION outbox_is_excluded(exclusions jsonb, aggregate_id text, aggregate_name text)
RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    RETURN EXISTS (SELECT FROM jsonb_array_elements($1) AS s (scope)
                    WHERE CASE WHEN outbox_scope_matches(s.scope, $2, $3) THEN true
                               WHEN outbox_scope_matches_any_case(s.scope, $3) THEN outbox_ignores_case($3) END);
END $$;
COMMENT ON FUNCTION outbox_is_excluded IS 'Whether an element of endpoints.excluded_scopes matches an aggregate. Internal.';

CREATE OR REPLACE FUNCTION outbox_listed_endpoints(aggregate_id text, aggregate_name text)
 RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'on'
 SET jit TO 'off'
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

CREATE OR REPLACE FUNCTION outbox_other_case_endpoints(aggregate_id text, aggregate_name text)
 RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'on'
 SET jit TO 'off'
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
