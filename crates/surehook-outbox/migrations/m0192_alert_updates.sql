-- Chats and PagerDuty also get the updates of an open page, such as its dead letters. PagerDuty adds them to the page's
-- incident. In any other format, a further message could page again.
--
-- outbox_unscoped_endpoints already finds these endpoints, because surehook.alert is a prefix of the new type.

CREATE OR REPLACE FUNCTION outbox_subscribes_to(event_types text[], format text, event_type text)
 RETURNS boolean
 LANGUAGE sql
 STABLE
AS $function$
    SELECT CASE WHEN $1 IS NULL THEN NOT starts_with($3, 'surehook.')
                WHEN starts_with($3, 'surehook.relay.') THEN (split_part($3, '.', 3) = $2 AND split_part($3, '.', 4) = ANY ($1)) IS TRUE
                WHEN $3 = ANY ($1) THEN true
                WHEN $3 = 'surehook.alert.follow_up' THEN ($2 = 'slack' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN $3 = 'surehook.alert.update' THEN ($2 IN ('slack', 'pagerduty') AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN starts_with($3, 'surehook.') THEN (starts_with($3, 'surehook.endpoint.') AND $2 = 'native' AND 'surehook.alert' = ANY ($1)) IS TRUE
                WHEN '*' = ANY ($1) THEN true
                WHEN $3 <> 'RepositoryPushed' THEN array_to_string($1, '') ~ '[*?[{]' AND outbox_matches_type_glob($1, $3)
                WHEN $2 IN ('github', 'gitea', 'gitlab') THEN $1 && '{push,tag_push,create,delete}'::text[]
                ELSE 'push' = ANY ($1) END
$function$;

COMMENT ON FUNCTION outbox_subscribes_to IS 'Whether an endpoint''s event types include this one. push and the ref events of the forge formats are aliases of RepositoryPushed. NAME selects surehook.relay.FORMAT.NAME, in that format only. surehook.alert also selects surehook.endpoint.* events in the native format, surehook.alert.follow_up in the slack format, and surehook.alert.update in the slack and pagerduty formats. No glob selects surehook.* events, and only * selects RepositoryPushed.';

CREATE OR REPLACE FUNCTION outbox_reserved_event_endpoints(event_type text, aggregate_id text, aggregate_name text)
 RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean, event_types text[])
 LANGUAGE plpgsql
 STABLE ROWS 1
 SET plan_cache_mode TO 'force_generic_plan'
 SET jit TO 'off'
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
