//! SQL fragments that find the events of one owner, or in one endpoint's scopes, without reading those of others.

use surehook_runtime::{Fragment, fragment};

/// A subquery with a superset of the events in the scopes of endpoint `$1`. `{RANGE}` is a condition on `e.created_at`.
pub(crate) const IN_SCOPES: Fragment = fragment!(include_str!("sql/scoped_events_in_scopes.sql"));

/// True if the event types and scopes of endpoint `$1` select event `e`; otherwise false or NULL.
pub(crate) const IS_SELECTED: Fragment = fragment!(
    include_str!("sql/scoped_events_is_selected.sql"),
    IS_BUILT_IN,
    WAS_PUBLISHED_BEFORE,
    CREATED_AT = "e.created_at"
);

/// True if `e` is a push, a forge's event or one of surehook's own. These belong to no owner, whatever their name.
pub(crate) const IS_BUILT_IN: &str = "(e.event_type = 'RepositoryPushed' OR starts_with(e.event_type, 'surehook.'))";

/// True if the id of `e` was generated before purge `j` began. A UUID of version 7 starts with its time in
/// milliseconds.
pub(crate) const HAS_EARLIER_ID: &str = "
    (substr(e.event_id::text, 15, 1) = '7'
     AND substr(uuid_send(e.event_id), 1, 6)
         < substr(int8send(floor(extract(epoch FROM j.published_until) * 1000)::bigint), 3))";

/// True if `e` was published before purge `j` began. `{CREATED_AT}` is the time of the fan-out, which can be later.
pub(crate) const WAS_PUBLISHED_BEFORE: Fragment = fragment!(
    "({CREATED_AT} <= j.published_until OR e.event_id = ANY (j.staged_event_ids) OR {HAS_EARLIER_ID})",
    HAS_EARLIER_ID
);
