-- A customer's name can also be that of a Git organization, or of an erased customer. It gets the events of neither.

ALTER TABLE endpoints ADD COLUMN has_default_scope boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN endpoints.has_default_scope IS 'No scope was given, so OWNER/* stands for the events of the owner, which include no pushes.';

CREATE FUNCTION outbox_scope_omits_pushes(endpoint uuid) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
    -- An earlier release changes a scope without clearing has_default_scope.
    RETURN EXISTS (SELECT FROM endpoints AS e
                    WHERE e.endpoint_id = endpoint AND e.has_default_scope AND e.aggregate_group = e.owner
                      AND (e.event_types && '{push,RepositoryPushed}') IS NOT TRUE
                      AND e.format NOT IN ('github', 'gitea', 'gitlab') AND e.expect_status IS NULL);
END $$;
COMMENT ON FUNCTION outbox_scope_omits_pushes IS 'Internal. Whether an endpoint has its owner''s default scope, and no setting that asks for pushes.';

CREATE OR REPLACE FUNCTION outbox_selecting_endpoints(event_type text, aggregate_id text, aggregate_name text)
 RETURNS TABLE (endpoint_id uuid, format text, ordered boolean, routed boolean)
 LANGUAGE sql
 STABLE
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
     WHERE (SELECT e.owner IS NULL FROM endpoints AS e WHERE e.endpoint_id = s.endpoint_id);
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
