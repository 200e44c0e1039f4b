//! Maintains `outbox_kept_events`, and the newest expired event of their subjects in `outbox_expired_subjects`.
//! Each function handles one page, and is idempotent.

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, statement};
use uuid::Uuid;

use crate::store::column;
use crate::store::operate::outdated::expired::any_subject;
use crate::store::operate::outdated::rule::{COUNTED_DELIVERY, Counted, OutdatedRule, SubjectKind};
use crate::store::operate::outdated::tags::{OUTDATED_TAGS, TAG_VERSION, TAGS_WITH_PREFIX};
use crate::store::retention::PartitionRange;
use crate::store::retention::rows::Page;

/// Summaries that one statement deletes.
const FORGOTTEN_PAGE: i64 = 2_000;

/// The value of `outbox_kept_events.scope` for the event `e`.
const SCOPE: &str = "CASE WHEN outbox_is_repository_event(e.event_type) THEN e.aggregate_id ELSE e.ordering_key END";

const IS_KEPT: Fragment = fragment!(include_str!("sql/subjects_is_kept.sql"));

const KEPT_DELIVERIES: Fragment = fragment!(include_str!("sql/subjects_kept_deliveries.sql"), IS_KEPT);

/// A query for the dead letters with `$1` < id ≤ `$2` whose events are from `$3` to `$4`.
const KEPT_LETTERS: Fragment = fragment!(
    "
    SELECT endpoint_id, event_id, event_created_at
      FROM (SELECT endpoint_id, event_id, event_created_at FROM outbox_dlq
             WHERE delivery_id > $1 AND delivery_id <= $2 OFFSET 0) AS q
     WHERE event_created_at >= $3 AND event_created_at < $4"
);

const EXPIRING_EVENTS: Fragment = fragment!(include_str!("sql/subjects_expiring.sql"), SCOPE);

/// A query for the kept events with `$1` < id ≤ `$2`, with the columns of [`EXPIRING_EVENTS`].
const KEPT_EVENTS: Fragment = fragment!(
    "
    SELECT event_id, endpoint_id, event_type, event_created_at AS queued_since, subject_hash, happened_at, tiebreak,
           lasting_state
      FROM outbox_kept_events WHERE event_id > $1 AND event_id <= $2"
);

/// Lists those events of the page that have a pending delivery, or one that ended at or after `ended_since`.
pub(super) async fn list_deliveries(
    client: &impl Sql,
    page: PartitionRange,
    ended_since: Timestamp,
) -> Result<(), DatabaseError> {
    let statement = list_kept(OutdatedRule::read(client).await?, KEPT_DELIVERIES);
    client.run(&statement, &[&page.starts_at, &page.ends_at, &ended_since]).await.map(drop)
}

/// Lists the expiring events of the dead letters with `after` < id ≤ `until`.
pub(super) async fn list_letters(
    client: &impl Sql,
    (after, until): (Uuid, Uuid),
    expiring: PartitionRange,
) -> Result<(), DatabaseError> {
    let statement = list_kept(OutdatedRule::read(client).await?, KEPT_LETTERS);
    client.run(&statement, &[&after, &until, &expiring.starts_at, &expiring.ends_at]).await.map(drop)
}

/// Whether any event is listed.
pub(super) async fn are_needed(client: &impl Sql) -> Result<bool, DatabaseError> {
    statement!(HAS_KEPT_EVENTS = "SELECT EXISTS (SELECT FROM outbox_kept_events)");
    client.fetch_value(&HAS_KEPT_EVENTS, &[]).await
}

/// Stores those events of the page that outdate a listed one.
pub(super) async fn save_expiring(client: &impl Sql, page: PartitionRange) -> Result<(), DatabaseError> {
    let statement = save_newest(OutdatedRule::read(client).await?, EXPIRING_EVENTS);
    client.run(&statement, &[&page.starts_at, &page.ends_at]).await.map(drop)
}

/// Does the same for the next `size` listed events, which may have been delivered since they expired. It then removes
/// those that are no longer kept from the list. Returns the last id, or `None` if there are no more.
pub(super) async fn review_kept(
    client: &impl Sql,
    after: Uuid,
    size: i64,
    ended_since: Timestamp,
) -> Result<Option<Uuid>, DatabaseError> {
    statement!(
        FIND_LAST_KEPT_EVENT = "
        SELECT event_id
          FROM (SELECT event_id FROM outbox_kept_events WHERE event_id > $1 ORDER BY event_id LIMIT $2) AS page
         ORDER BY event_id DESC LIMIT 1"
    );
    statement!(RELEASE_EVENTS = include_str!("sql/subjects_release.sql"), IS_KEPT);

    let Some(row) = client.fetch_optional(&FIND_LAST_KEPT_EVENT, &[&after, &size]).await? else { return Ok(None) };
    let until: Uuid = row.try_get(0)?;
    let rule = OutdatedRule::read(client).await?;
    client.run(&save_newest(rule, KEPT_EVENTS), &[&after, &until]).await?;
    if rule.covers(SubjectKind::Ref) {
        save_higher_tags(client, rule, (after, until)).await?;
    }
    client.run(&RELEASE_EVENTS, &[&after, &until, &ended_since]).await?;
    Ok(Some(until))
}

/// Stores in each listed tag with `after` < id ≤ `until` the expiring delivery of a higher one that outdates it.
async fn save_higher_tags(
    client: &impl Sql,
    rule: OutdatedRule,
    (after, until): (Uuid, Uuid),
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_HIGHER_TAGS = "
        UPDATE outbox_kept_events AS k
           SET higher_tag_delivery_id = u.delivery_id, is_higher_tag_published = u.is_published
          FROM unnest($1::uuid[], $2::uuid[], $3::uuid[], $4::boolean[])
            AS u (event_id, endpoint_id, delivery_id, is_published)
         WHERE k.event_id = u.event_id AND k.endpoint_id = u.endpoint_id"
    );

    let rows = client.fetch_all(&find_outdated_tags(rule), &[&after, &until]).await?;
    if rows.is_empty() {
        return Ok(());
    }
    let [event_ids, endpoint_ids, delivery_ids] =
        ["event_id", "endpoint_id", "delivery_id"].map(|name| column(&rows, |row| row.get::<_, Uuid>(name)));
    let are_published = column(&rows, |row| row.get::<_, bool>("is_published"));
    client.run(&SAVE_HIGHER_TAGS, &[&event_ids, &endpoint_ids, &delivery_ids, &are_published]).await.map(drop)
}

/// Deletes a page of the summaries that no listed event needs.
pub(crate) async fn forget_subjects(client: &impl Sql) -> Result<Page, DatabaseError> {
    // Release 0.9.0 has also stored summaries for events that have not been read, and so are not listed.
    statement!(
        FORGET_SUBJECTS = "
        DELETE FROM outbox_expired_subjects WHERE ctid = ANY (ARRAY(
            SELECT s.ctid FROM outbox_expired_subjects AS s
             WHERE s.event_created_at < (SELECT events_read_until FROM outbox_retention)
               AND NOT EXISTS (SELECT FROM outbox_kept_events AS k
                                WHERE k.subject_hash = s.subject_hash AND k.endpoint_id = s.endpoint_id)
             LIMIT $1))"
    );
    Ok(Page::of(client.run(&FORGET_SUBJECTS, &[&FORGOTTEN_PAGE]).await?, FORGOTTEN_PAGE))
}

statement! {
    fn list_kept(rule: OutdatedRule, kept: Fragment) = include_str!("sql/subjects_list_kept.sql"),
        KEPT = kept,
        SCOPE,
        SUBJECT = any_subject(rule);
    shapes = OutdatedRule::SHAPES
        .into_iter()
        .flat_map(|rule| [KEPT_DELIVERIES, KEPT_LETTERS].map(|kept| list_kept(rule, kept)));
}

statement! {
    fn save_newest(rule: OutdatedRule, page: Fragment) = include_str!("sql/subjects_save.sql"),
        PAGE = page.to_string().replace("{SUBJECT}", &any_subject(rule)),
        COUNTED_DELIVERY,
        COUNTS_PENDING = Counted::Ended.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = OutdatedRule::SHAPES
        .into_iter()
        .flat_map(|rule| [EXPIRING_EVENTS, KEPT_EVENTS].map(|page| save_newest(rule, page)));
}

statement! {
    fn find_outdated_tags(rule: OutdatedRule) = include_str!("sql/subjects_outdated_tags.sql"),
        TAG_VERSION,
        OUTDATED_TAGS,
        PUSHES = "{TAGS_WITH_PREFIX} AND e.created_at < (SELECT events_read_until FROM outbox_retention)",
        TAGS_WITH_PREFIX,
        IS_IN_QUESTION = "newer.event_id BETWEEN $1 AND $2",
        COUNTED_DELIVERY,
        COUNTS_PENDING = Counted::Ended.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = OutdatedRule::SHAPES.map(find_outdated_tags);
}
