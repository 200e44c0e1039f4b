//! Keeps an event outdated after the newer one has expired.
//!
//! Push 1 to `main` becomes a dead letter, and push 2 is delivered a week later. Retention keeps push 1 for the letter,
//! but removes push 2. Before it does, it stores "the newest expired push to `main` at this endpoint is push 2" in
//! `outbox_expired_subjects`. A replay of push 1 finds that row, and is refused. The row is deleted after push 1.
//! If that row could not be stored, push 1 is presumed to be outdated.
//!
//! A *subject query* reads the event `e`. It returns no row for another kind of event, and otherwise the `subject_hash`,
//! `happened_at`, `tiebreak` and `lasting_state` that the table describes.

use surehook_runtime::postgres::session::Params;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, statement};
use uuid::Uuid;

use super::Original;
use super::rule::{NewerDelivery, OutdatedRule, SubjectKind};

/// A query for the expired delivery that outdates `own`. It contains the subject query `{SUBJECT}`.
pub(super) const EXPIRED_OUTDATING: Fragment = fragment!(include_str!("sql/expired_outdating.sql"));

/// The subject query for a push.
const REF_SUBJECT: &str = "
    SELECT outbox_subject_hash(e.aggregate_id, outbox_push_ref(e.payload)), e.created_at, e.position_in_call, NULL
     WHERE e.event_type = 'RepositoryPushed'";

/// The subject query for an event of a pull request.
pub(super) const PULL_REQUEST_SUBJECT: &str = "
    SELECT outbox_subject_hash(c.repository_id::text, 'pull request ' || c.ref), c.updated_at,
           (extract(epoch FROM c.created_at) * 1000000)::bigint,
           CASE c.change WHEN 'closed' THEN 'closed' WHEN 'draft' THEN 'draft ' || c.head_sha END
      FROM pull_request_changes AS c WHERE c.event_id = e.event_id";

/// The subject query for an alert or an application's event. The latter's summary decides nothing unless a program's own
/// `SubjectOf` gives the event that same subject.
const LANE_SUBJECT: &str = "
    SELECT outbox_subject_hash(e.ordering_key, outbox_lane_subject(e.payload)), e.created_at, e.position_in_call, NULL
     WHERE NOT outbox_is_repository_event(e.event_type)";

/// A query that has a row if history after `own` was removed without a summary. It contains the subject query `{SUBJECT}`.
pub(super) const LACKS_SUMMARY: Fragment = fragment!(include_str!("sql/expired_lacks_summary.sql"));

/// Whether the dead letter `own.delivery_id` must count as outdated although no newer event is known. Retention of an
/// earlier release, or an operator who detaches a partition, removes history without storing its subjects.
///
/// An earlier migration also marked the letters of applications' events that have a field `ref`, so the type is checked.
pub(super) const IS_PRESUMED: &str = "
    (SELECT may_be_outdated OR is_outdated AND event_created_at < (SELECT removed_until FROM outbox_retention)
       FROM outbox_dlq
      WHERE delivery_id = own.delivery_id AND (event_type = 'RepositoryPushed' OR starts_with(event_type, 'surehook.'))) IS TRUE";

/// The subject query for a push or an event of a pull request.
pub(super) fn repository_subject(rule: OutdatedRule) -> String {
    if rule.covers(SubjectKind::PullRequest) {
        return format!("{REF_SUBJECT} UNION ALL {PULL_REQUEST_SUBJECT}");
    }
    REF_SUBJECT.to_owned()
}

/// The subject query for any kind of event.
pub(in crate::store) fn any_subject(rule: OutdatedRule) -> String {
    format!("{} UNION ALL {LANE_SUBJECT}", repository_subject(rule))
}

/// Finds the expired delivery that outdates one whose subject is compared within its lane.
pub(super) async fn find_in_lane(
    client: &impl Sql,
    original: &Original,
    subject: &str,
) -> Result<Option<NewerDelivery>, DatabaseError> {
    // A program's own `SubjectOf` can name other subjects than the database does.
    statement!(
        FIND_EXPIRED_IN_LANE = "
        SELECT o.delivery_id, o.event_id, o.event_created_at, o.is_published
          FROM (SELECT $1::uuid AS endpoint_id, $2::uuid AS event_id, $3::timestamptz AS created_at) AS own
         CROSS JOIN LATERAL ({EXPIRED_OUTDATING}) AS o",
        EXPIRED_OUTDATING,
        SUBJECT =
            "{REF_SUBJECT} UNION ALL {LANE_SUBJECT} AND e.ordering_key = $4 AND outbox_lane_subject(e.payload) = $5",
        REF_SUBJECT,
        LANE_SUBJECT
    );
    let Original { endpoint_id, event_id, event_created_at, ordering_key, .. } = original;
    let params: Params<'_> = &[endpoint_id, event_id, event_created_at, ordering_key, &subject];
    client.fetch_optional(&FIND_EXPIRED_IN_LANE, params).await?.as_ref().map(NewerDelivery::from_row).transpose()
}

/// See [`IS_PRESUMED`].
pub(super) async fn is_presumed_outdated(client: &impl Sql, delivery_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(IS_PRESUMED_OUTDATED = "SELECT {IS_PRESUMED} FROM (SELECT $1::uuid AS delivery_id) AS own", IS_PRESUMED);
    client.fetch_value(&IS_PRESUMED_OUTDATED, &[&delivery_id]).await
}

/// Whether a repository's event must count as outdated at an endpoint, because retention has removed later ones without
/// a summary.
pub(super) async fn lacks_summary(
    client: &impl Sql,
    rule: OutdatedRule,
    (endpoint_id, event_id): (Uuid, Uuid),
) -> Result<bool, DatabaseError> {
    Ok(client.fetch_optional(&find_missing_summary(rule), &[&endpoint_id, &event_id]).await?.is_some())
}

statement! {
    fn find_missing_summary(rule: OutdatedRule) =
        "SELECT FROM (SELECT $1::uuid AS endpoint_id, $2::uuid AS event_id) AS own, LATERAL ({LACKS_SUMMARY}) AS found",
        LACKS_SUMMARY,
        SUBJECT = repository_subject(rule);
    shapes = OutdatedRule::SHAPES.map(find_missing_summary);
}
