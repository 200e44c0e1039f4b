-- A chat that receives alerts also gets their follow-ups. In any other format, a further message would page again.

CREATE OR REPLACE FUNCTION outbox_subscribes_to(event_types text[], format text, event_type text)
 RETURNS boolean
 LANGUAGE sql
 STABLE
AS $function$
    SELECT CASE WHEN $1 IS NULL THEN NOT starts_with($3, 'surehook.')
                WHEN starts_with($3, 'surehook.relay.') THEN (split_part($3, '.', 3) = $2 AND split_part($3, '.', 4) = ANY ($1)) IS TRUE
                WHEN $3 = ANY ($1) THEN true
                WHEN $3 = 'surehook.alert.follow_up' THEN ($2 = 'slack' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN starts_with($3, 'surehook.') THEN (starts_with($3, 'surehook.endpoint.') AND $2 = 'native' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN '*' = ANY ($1) THEN true
                WHEN $3 <> 'RepositoryPushed' THEN array_to_string($1, '') ~ '[*?[{]' AND outbox_matches_type_glob($1, $3)
                WHEN $2 IN ('github', 'gitea', 'gitlab') THEN $1 && '{push,tag_push,create,delete}'::text[]
                ELSE 'push' = ANY ($1) END
$function$;

COMMENT ON FUNCTION outbox_subscribes_to IS 'Whether an endpoint''s event types include this one. push and the ref events of the forge formats are aliases of RepositoryPushed. NAME selects surehook.relay.FORMAT.NAME, in that format only. surehook.alert also selects surehook.endpoint.* events in the native format, and surehook.alert.follow_up in the slack format. No glob selects surehook.* events, and only * selects RepositoryPushed.';

CREATE OR REPLACE FUNCTION outbox_unscoped_endpoints(event_type text)
 RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET enable_seqscan TO 'off'
 SET enable_bitmapscan TO 'on'
 SET jit TO 'off'
AS $function$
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
    ELSIF starts_with($1, 'surehook.endpoint.') OR $1 = 'surehook.alert.follow_up' THEN
        keys := keys || '>surehook.alert'::text;
    END IF;
    -- Without OFFSET, the planner could read all endpoints through an index of their scopes.
    RETURN QUERY
    SELECT e.endpoint_id, e.format, e.ordered, e.routed, e.event_types
      FROM (SELECT endpoint_id, format, ordered, routing IS NOT NULL AS routed, event_types, state FROM endpoints
             WHERE aggregate_id IS NULL AND aggregate_group IS NULL AND outbox_type_keys(event_types) COLLATE "C" && keys
            OFFSET 0) AS e
     WHERE e.state <> 'removed';
END $function$;
