-- True if an endpoint's event types and scopes select the event `e`; otherwise false or NULL.
--
-- $1  The endpoint.
--
-- {IS_BUILT_IN}           Whether `e` is a push, a forge's event or one of surehook's own (scoped_events.rs).
-- {WAS_PUBLISHED_BEFORE}  Whether `e` was published before purge `j` began (scoped_events.rs).
--
-- This is the rule of outbox_matching_endpoints, except for the last condition. That function evaluates the scopes of
-- every candidate, which is too slow to repeat for each event of a locked lane. Only surehook's own events use it here.
CASE WHEN starts_with(e.event_type, 'surehook.') AND NOT starts_with(e.event_type, 'surehook.relay.')
THEN $1::uuid IN (SELECT endpoint_id FROM outbox_matching_endpoints(e.event_type, e.aggregate_id, e.aggregate_name))
ELSE (
    SELECT outbox_subscribes_to(p.event_types, p.format, e.event_type)
           -- The key's first character is the kind of scope. A removed endpoint has no key, and selects nothing.
           AND CASE left(outbox_scope_key(p.state, p.aggregate_id, p.aggregate_group, p.scopes), 1)
               -- Everything.
               WHEN '*' THEN true
               -- One aggregate.
               WHEN '=' THEN p.aggregate_id = e.aggregate_id
               -- The names under a group. Those of a forge's repositories match in any case.
               WHEN '/' THEN
                    starts_with(lower(e.aggregate_name COLLATE "C"), lower(p.aggregate_group COLLATE "C") || '/')
                    AND (starts_with(e.aggregate_name, p.aggregate_group || '/')
                         OR outbox_ignores_case(e.aggregate_name))
               -- A list. Despite its name, outbox_is_excluded only tests whether any scope in a list matches. The entry
               -- "(exclusions)" says that `excluded_scopes` applies.
               WHEN '' THEN outbox_is_excluded(p.scopes, e.aggregate_id, e.aggregate_name)
                    AND NOT (p.scopes @> '[{"aggregate_id": "(exclusions)"}]'
                             AND outbox_is_excluded(p.excluded_scopes, e.aggregate_id, e.aggregate_name))
               END
           -- An owner's default scope has no pushes, unless a setting asks for them. The subquery runs only once.
           AND (e.event_type <> 'RepositoryPushed' OR NOT (SELECT outbox_scope_omits_pushes($1::uuid)))
           -- An owner never gets the events of an erased owner who had the same name.
           AND (p.owner IS NULL OR NOT EXISTS (
                SELECT FROM outbox_purges AS j
                 WHERE j.owner = p.owner AND starts_with(e.aggregate_name, j.owner || '/') AND NOT {IS_BUILT_IN}
                   AND CASE WHEN j.state = 'done'
                            THEN (SELECT x.is_erased FROM outbox_events AS x
                                   WHERE x.event_id = e.event_id AND x.created_at = e.created_at)
                            ELSE {WAS_PUBLISHED_BEFORE} END))
      FROM endpoints AS p WHERE p.endpoint_id = $1::uuid)
END
