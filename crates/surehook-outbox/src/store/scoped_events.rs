//! SQL fragments that find the events of one owner, or in one endpoint's scopes, without reading those of others.

/// The key of the indexes `outbox_events_by_owner` and `outbox_dlq_by_owner`, for a name or for an owner.
macro_rules! owner_key {
    ($name:literal) => {
        concat!("lower(left(split_part(", $name, ", '/', 1), 255) COLLATE \"C\")")
    };
}

/// True if those indexes have the event or dead letter `e` under this key. Keys ignore case, so this is a superset.
macro_rules! has_owner_key {
    ($key:expr) => {
        concat!(
            "strpos(e.aggregate_name, '/') > 0 AND NOT e.is_erased AND ",
            scoped_events::owner_key!("e.aggregate_name"),
            " = ",
            $key
        )
    };
}

/// True if `e` is a push, a forge's event or one of surehook's own. These belong to no owner, whatever their name.
macro_rules! is_built_in {
    () => {
        "(e.event_type = 'RepositoryPushed' OR starts_with(e.event_type, 'surehook.'))"
    };
}

/// One row with the index keys of the scopes of endpoint `$1`: `owner_keys` and `aggregate_ids`. It `is_wide` if a scope
/// has neither. An owned endpoint can also select the notices about its owner's endpoints, whatever its scopes.
macro_rules! scope_keys {
    () => {
        concat!(
            "SELECT bool_or(s.aggregate_id IS NULL AND coalesce(strpos(s.prefix, '/'), 0) = 0) AS is_wide,
                    array_remove(array_agg(DISTINCT s.aggregate_id), NULL) AS aggregate_ids,
                    array_remove(array_agg(DISTINCT ",
            scoped_events::owner_key!("s.prefix"),
            "), NULL) AS owner_keys
               FROM endpoints AS p
              CROSS JOIN LATERAL (
                    SELECT p.aggregate_id, p.aggregate_group || '/' AS prefix
                    UNION ALL
                    SELECT scope ->> 'aggregate_id', scope ->> 'prefix' FROM jsonb_array_elements(p.scopes) AS scope
                    UNION ALL
                    SELECT 'surehook.alerts/endpoint/' || endpoint_id, NULL FROM endpoints WHERE owner = p.owner) AS s
              WHERE p.endpoint_id = $1::uuid"
        )
    };
}

macro_rules! events_where {
    () => {
        "SELECT e.event_id, e.created_at, e.position_in_call, e.event_type, e.aggregate_id, e.aggregate_name,
                e.ordering_key, e.payload, e.is_erased
           FROM outbox_events AS e WHERE "
    };
}

/// A subquery with a superset of the events in the scopes of endpoint `$1`, each once. It may omit erased ones.
///
/// `$range` is a condition on `e.created_at`. It can end with an order and a limit, which apply to each index scan.
macro_rules! in_scopes {
    ($range:literal) => {
        concat!(
            "(WITH keys AS MATERIALIZED (",
            scoped_events::scope_keys!(),
            ") SELECT event_id, created_at, position_in_call, event_type, aggregate_id, aggregate_name, ordering_key,
                      payload, is_erased
                 FROM (SELECT NULL::text AS owner_key, NULL::text AS id FROM keys WHERE is_wide
                       UNION ALL SELECT unnest(owner_keys), NULL FROM keys WHERE NOT is_wide
                       UNION ALL SELECT NULL, unnest(aggregate_ids) FROM keys WHERE NOT is_wide) AS scan
                CROSS JOIN LATERAL ((",
            scoped_events::events_where!(),
            "scan.owner_key IS NULL AND scan.id IS NULL AND e.position_in_call >= 0 AND ",
            $range,
            " OFFSET 0) UNION ALL (",
            scoped_events::events_where!(),
            "scan.owner_key IS NOT NULL AND ",
            scoped_events::has_owner_key!("scan.owner_key"),
            " AND ",
            $range,
            " OFFSET 0) UNION ALL (",
            scoped_events::events_where!(),
            "scan.id IS NOT NULL AND e.aggregate_id = scan.id AND NOT (",
            scoped_events::has_owner_key!("ANY (SELECT unnest(owner_keys) FROM keys)"),
            ") AND ",
            $range,
            " OFFSET 0)) AS found)"
        )
    };
}

/// True if the id of `e` was generated before purge `j` began. A UUID of version 7 starts with its time in milliseconds.
macro_rules! has_earlier_id {
    () => {
        "(substr(e.event_id::text, 15, 1) = '7'
          AND substr(uuid_send(e.event_id), 1, 6)
              < substr(int8send(floor(extract(epoch FROM j.published_until) * 1000)::bigint), 3))"
    };
}

/// True if `e` was published before purge `j` began. `$created_at` is the time of the fan-out, which can be later.
macro_rules! was_published_before {
    ($created_at:literal) => {
        concat!(
            "(",
            $created_at,
            " <= j.published_until OR e.event_id = ANY (j.staged_event_ids) OR ",
            crate::store::scoped_events::has_earlier_id!(),
            ")"
        )
    };
}

/// True if `e` belongs to an erased owner whose name the owner of endpoint `p` now has.
macro_rules! is_of_erased_namesake {
    () => {
        concat!(
            "EXISTS (SELECT FROM outbox_purges AS j
                      WHERE j.owner = p.owner AND starts_with(e.aggregate_name, j.owner || '/') AND NOT ",
            crate::store::scoped_events::is_built_in!(),
            " AND CASE WHEN j.state = 'done'
                       THEN (SELECT x.is_erased FROM outbox_events AS x
                              WHERE x.event_id = e.event_id AND x.created_at = e.created_at)
                       ELSE ",
            crate::store::scoped_events::was_published_before!("e.created_at"),
            " END)"
        )
    };
}

/// True if `outbox_matching_endpoints` returns endpoint `$1` for event `e`, unless that `is_of_erased_namesake`;
/// otherwise false or NULL.
///
/// That function evaluates the scopes of every candidate, which is too slow to repeat for each event of a locked lane.
/// Only surehook's own events use it here. `outbox_is_excluded` tests whether any scope in a list matches.
macro_rules! is_selected {
    () => {
        concat!(r#"CASE WHEN starts_with(e.event_type, 'surehook.') AND NOT starts_with(e.event_type, 'surehook.relay.')
                THEN $1::uuid IN (SELECT endpoint_id FROM outbox_matching_endpoints(e.event_type, e.aggregate_id, e.aggregate_name))
                ELSE (SELECT outbox_subscribes_to(p.event_types, p.format, e.event_type)
                             AND CASE left(outbox_scope_key(p.state, p.aggregate_id, p.aggregate_group, p.scopes), 1)
                                 WHEN '*' THEN true
                                 WHEN '=' THEN p.aggregate_id = e.aggregate_id
                                 WHEN '/' THEN starts_with(lower(e.aggregate_name COLLATE "C"), lower(p.aggregate_group COLLATE "C") || '/')
                                      AND (starts_with(e.aggregate_name, p.aggregate_group || '/') OR outbox_ignores_case(e.aggregate_name))
                                 WHEN '' THEN outbox_is_excluded(p.scopes, e.aggregate_id, e.aggregate_name)
                                      AND NOT (p.scopes @> '[{"aggregate_id": "(exclusions)"}]'
                                               AND outbox_is_excluded(p.excluded_scopes, e.aggregate_id, e.aggregate_name))
                                 END
                             AND (e.event_type <> 'RepositoryPushed' OR NOT (SELECT outbox_scope_omits_pushes($1::uuid)))
                             AND (p.owner IS NULL OR NOT "#,
            crate::store::scoped_events::is_of_erased_namesake!(),
            ") FROM endpoints AS p WHERE p.endpoint_id = $1::uuid) END"
        )
    };
}

pub(super) use {
    events_where, has_earlier_id, has_owner_key, in_scopes, is_built_in, is_of_erased_namesake, is_selected, owner_key,
    scope_keys, was_published_before,
};
