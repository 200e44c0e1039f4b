//! The part of the rule that compares tags, so that an older release is not deployed last.
//!
//! A tag is outdated by a later one with the same prefix and a higher version, whose delivery counts as in `rule`. So
//! `v1.3` outdates `v1.2`, but `api/v1.3` and a later `v1.1.9` do not. Unlike a newer push to a branch, the higher tag
//! does not replace the lower one: that release was never built, so its dead letter still alerts.

use std::collections::HashMap;

use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, read_row, statement};
use uuid::Uuid;

use super::rule::{COUNTED_DELIVERY, Counted, OutdatedRule, SubjectKind};

/// A query for the `prefix` and `version` of the ref `pushed.ref`, if that is a tag with a version.
pub const TAG_VERSION: Fragment = fragment!(include_str!("sql/tags_version.sql"));

/// A query for the outdated tags among `{PUSHES}`, at the endpoint of `own`. It also contains `{IS_IN_QUESTION}` and
/// `{COUNTED_DELIVERY}`.
pub(in crate::store) const OUTDATED_TAGS: Fragment = fragment!(include_str!("sql/tags_outdated.sql"), TAG_VERSION);

/// A value for `{PUSHES}`: the tags of `own.aggregate_id` with the prefix `own.prefix`, from `own.created_at` on. It uses
/// the expression of the index `outbox_events_by_repository_ref`, in which `:` follows the digits.
pub(in crate::store) const TAGS_WITH_PREFIX: &str = r#"
    SELECT e.event_id, e.aggregate_id, e.payload, e.created_at, e.position_in_call
      FROM outbox_events AS e
     WHERE e.event_type = 'RepositoryPushed' AND e.created_at >= own.created_at
       AND (e.aggregate_id || ' ' || surehook_push_field(e.payload, 'ref')) COLLATE "C"
           BETWEEN own.aggregate_id || ' ' || own.prefix || '0' AND own.aggregate_id || ' ' || own.prefix || ':'"#;

/// The delivery of a tag that outdates a lower one.
pub(super) struct HigherTag {
    /// The start of both refs, such as `refs/tags/v`.
    pub(super) prefix: String,
    pub(super) delivery_id: Uuid,
    pub(super) is_published: bool,
}

/// Whether the event is the push of a tag that a higher version outdates at the endpoint.
pub async fn has_higher_tag(client: &impl Sql, endpoint_id: Uuid, event_id: Uuid) -> Result<bool, DatabaseError> {
    let rule = OutdatedRule::read(client).await?;
    Ok(find(client, rule, (endpoint_id, event_id), Counted::All).await?.is_some())
}

pub(super) async fn find(
    client: &impl Sql,
    rule: OutdatedRule,
    event: (Uuid, Uuid),
    counted: Counted,
) -> Result<Option<HigherTag>, DatabaseError> {
    Ok(find_many(client, rule, &[event], counted).await?.remove(&event))
}

/// Finds the higher tags of many events, by endpoint and event. Finding each one's own reads all later tags every time.
pub(super) async fn find_many(
    client: &impl Sql,
    rule: OutdatedRule,
    events: &[(Uuid, Uuid)],
    counted: Counted,
) -> Result<HashMap<(Uuid, Uuid), HigherTag>, DatabaseError> {
    let mut tags = HashMap::new();
    if events.is_empty() || !rule.covers(SubjectKind::Ref) {
        return Ok(tags);
    }
    let (endpoint_ids, event_ids): (Vec<Uuid>, Vec<Uuid>) = events.iter().copied().unzip();
    for row in client.fetch_all(&find_higher_tags(rule, counted), &[&endpoint_ids, &event_ids]).await? {
        let event = (row.try_get("endpoint_id")?, row.try_get("event_id")?);
        tags.insert(event, read_row!(row => HigherTag { prefix, delivery_id, is_published }));
    }
    Ok(tags)
}

statement! {
    fn find_higher_tags(rule: OutdatedRule, counted: Counted) = include_str!("sql/tags_find.sql"),
        TAG_VERSION,
        OUTDATED_TAGS,
        PUSHES = TAGS_WITH_PREFIX,
        IS_IN_QUESTION = "newer.event_id = ANY (own.event_ids)",
        COUNTED_DELIVERY,
        COUNTS_PENDING = counted.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = OutdatedRule::SHAPES
        .into_iter()
        .flat_map(|rule| [Counted::All, Counted::AheadOfLane].map(|counted| find_higher_tags(rule, counted)));
}
