-- True if a backfill may send event `e` to an endpoint; otherwise false or NULL. It does not check for a delivery.
--
-- $1  The endpoint.
--
-- {IS_SELECTED}   Whether the endpoint's event types and scopes select `e` (scoped_events_is_selected.sql).
-- {PUSH_SUBJECT}  The repository and ref of a push, as one string (fragments.rs).
-- {EVENT_ORDER}   A number that is higher for a newer event (fragments.rs).
--
-- To skip outdated events, the caller stores the JSON object of outdated_find_newest.sql in the transaction's setting
-- `surehook.newest_pushes`. Without it, no event is outdated. The subqueries keep it from being parsed for each event.
NOT e.is_erased
AND {IS_SELECTED}
-- Only a filter can ask for the ref of a review, and the router applies it.
AND ((SELECT routing IS NOT NULL FROM endpoints WHERE endpoint_id = $1::uuid)
     OR NOT outbox_is_review_push(e.event_type, e.payload))
AND CASE
    -- A push is outdated if the object has a newer one for its ref, or has its id as a key.
    WHEN e.event_type = 'RepositoryPushed' AND (SELECT current_setting('surehook.newest_pushes', true) <> '')
    THEN ((SELECT current_setting('surehook.newest_pushes')::jsonb) -> {PUSH_SUBJECT})::numeric > {EVENT_ORDER}
         OR (SELECT current_setting('surehook.newest_pushes')::jsonb) ? e.event_id::text
    -- A forge's event is outdated if its id is a key of the object.
    WHEN starts_with(e.event_type, 'surehook.relay.') AND (SELECT current_setting('surehook.newest_pushes', true) <> '')
    THEN (SELECT current_setting('surehook.newest_pushes')::jsonb) ? e.event_id::text
    END IS NOT TRUE
