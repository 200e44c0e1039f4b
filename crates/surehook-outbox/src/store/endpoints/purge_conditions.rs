//! The SQL conditions that decide which events a purge may erase. `e` is an event, and `j` the row of the purge.

use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, statement};

use super::scoped_events::IS_BUILT_IN;

/// Whether `e` belongs to the customer of endpoint `own`, even without a delivery. An endpoint that has no owner or no
/// scope says nothing about that. `outbox_is_excluded` tests whether any element of a list of scopes matches.
pub(crate) const IS_OF_ENDPOINT: &str = "own.owner IS NOT NULL
    AND CASE WHEN own.aggregate_id IS NOT NULL THEN own.aggregate_id = e.aggregate_id
             WHEN own.aggregate_group = '(multiple)' AND own.scopes IS NOT NULL
             THEN outbox_is_excluded(own.scopes, e.aggregate_id, e.aggregate_name)
                  AND NOT outbox_is_excluded(own.excluded_scopes, e.aggregate_id, e.aggregate_name)
             ELSE starts_with(e.aggregate_name, own.aggregate_group || '/') END
    AND outbox_subscribes_to(own.event_types, own.format, e.event_type)
    AND (e.event_type <> 'RepositoryPushed' OR NOT outbox_scope_omits_pushes(own.endpoint_id))";

/// Whether `e`, which can also be a dead letter, belongs to the owner of `j` and is not erased yet. The first three
/// lines match the indexes `outbox_events_by_owner` and `outbox_dlq_by_owner`, whose keys ignore case.
pub(crate) const IS_OF_OWNER: Fragment = fragment!(
    r#"
    strpos(e.aggregate_name, '/') > 0 AND NOT e.is_erased
    AND lower(left(split_part(e.aggregate_name, '/', 1), 255) COLLATE "C")
        = lower(left(split_part(j.owner, '/', 1), 255) COLLATE "C")
    AND starts_with(e.aggregate_name, j.owner || '/') AND NOT {IS_BUILT_IN}"#,
    IS_BUILT_IN
);

/// Whether a purge covers the endpoint `p`.
pub(crate) const IS_PURGED: &str = "(p.state = 'removed' AND EXISTS (
    SELECT FROM outbox_purges AS x
     WHERE x.endpoint_id = p.endpoint_id OR x.owner = p.owner AND p.endpoint_id = ANY (x.owner_endpoint_ids)))";

/// A query for the `event_id` of each event of `j` that was published before it began, and awaits fan-out. The digit 0
/// follows the slash, so the names under `OWNER/` are a range of the index `outbox_staged_events_by_name`.
pub(crate) const STAGED_EVENTS: Fragment = fragment!(
    r#"
    SELECT e.event_id FROM outbox_staged_events AS e
     WHERE e.aggregate_name COLLATE "C" >= j.owner || '/' AND e.aggregate_name COLLATE "C" < j.owner || '0'
       AND e.staged_at <= j.published_until
    UNION ALL
    SELECT e.event_id FROM endpoints AS own, outbox_staged_events AS e
     WHERE j.owner IS NULL AND own.endpoint_id = j.endpoint_id AND {IS_OF_ENDPOINT}
       AND e.staged_at <= j.published_until"#,
    IS_OF_ENDPOINT
);

/// Whether an event of an erased owner with this name awaits fan-out.
pub(super) async fn has_staged_events_of_erased(client: &impl Sql, owner: &str) -> Result<bool, DatabaseError> {
    statement!(
        HAS_STAGED_EVENTS =
            "SELECT FROM outbox_purges AS j WHERE j.owner = $1 AND j.state <> 'done' AND EXISTS ({STAGED_EVENTS})",
        STAGED_EVENTS
    );
    Ok(client.fetch_optional(&HAS_STAGED_EVENTS, &[&owner]).await?.is_some())
}
