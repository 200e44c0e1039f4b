//! Defines when an event of a repository is *outdated* at an endpoint. Every way to send an event again applies this.
//!
//! An event is outdated if a newer one about the same ref or pull request was delivered to the endpoint, is pending
//! there, or was withheld because the forge sends it. A withheld event that is known to need no build does not count.
//! `create` and `delete` are webhooks of a push event. A tag is also outdated by a higher one; see `tags`.
//!
//! In the SQL fragments, `own` has the `endpoint_id`, `event_id` and `created_at` of the event in question.

use std::collections::HashMap;

use jiff::Timestamp;
use strum::VariantArray;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::Original;
use super::expired::{self, EXPIRED_OUTDATING, repository_subject};
use crate::store::column;

/// A query for up to `{LIMIT}` deliveries that outdate the push `own`, among the newest `{EXAMINED_MAX}` events. It
/// contains `{COUNTED_DELIVERY}`.
const OUTDATING_PUSHES: Fragment = fragment!(include_str!("sql/rule_outdating_pushes.sql"));

/// Like [`OUTDATING_PUSHES`], for an event of a pull request.
pub(in crate::store) const OUTDATING_CHANGES: Fragment = fragment!(include_str!("sql/rule_outdating_changes.sql"));

/// A query for the outdated ones among the deliveries `{ASKED}`.
const OUTDATED_AMONG: Fragment = fragment!(include_str!("sql/rule_outdated_among.sql"));

/// A query for the delivery by which the event `newer` outdates older ones at the endpoint of `own`, if there is one.
/// It contains `{COUNTS_PENDING}` and `{NEEDS_NO_BUILD}`.
pub(in crate::store) const COUNTED_DELIVERY: Fragment = fragment!(include_str!("sql/rule_counted_delivery.sql"));

/// Whether the event `newer` is known to need no build at the endpoint of `own`.
const NEEDS_NO_BUILD: &str = "
    (SELECT b.state = 'dismissed' AND ending.reason IN ('declined', 'skip_requested', 'filtered')
       FROM expected_builds AS b JOIN build_endings AS ending USING (event_id, endpoint_id)
      WHERE b.event_id = newer.event_id AND b.endpoint_id = own.endpoint_id)";

/// The subject of a repository's event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum SubjectKind {
    Ref,
    PullRequest,
}

/// The deliveries of newer events that a check considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub(in crate::store) enum Counted {
    All,
    /// No pending ones, which can still fail.
    Ended,
    /// For a dead letter that blocks an ordered lane. It is sent before the pending ones, unless the forge sends those.
    AheadOfLane,
}

impl Counted {
    /// The value of `{COUNTS_PENDING}` in [`COUNTED_DELIVERY`].
    pub(in crate::store) fn counts_pending(self) -> &'static str {
        match self {
            Self::All => "true",
            Self::Ended => "false",
            Self::AheadOfLane => {
                "(SELECT NOT outbox_sends_every_event(send) FROM endpoints WHERE endpoint_id = own.endpoint_id)"
            }
        }
    }
}

/// A delivery that outdates an event.
#[derive(Clone, Copy)]
pub(super) struct NewerDelivery {
    pub(super) delivery_id: Uuid,
    pub(super) event_id: Uuid,
    pub(super) event_created_at: Timestamp,
    pub(super) is_published: bool,
}

impl NewerDelivery {
    pub(super) fn from_row(row: &Row) -> Result<Self, DatabaseError> {
        Ok(read_row!(row => NewerDelivery { delivery_id, event_id, event_created_at, is_published }))
    }
}

/// The rule, for the tables that a database has.
#[derive(Clone, Copy)]
pub(in crate::store) struct OutdatedRule {
    /// The database is a surehook server's, which indexes pushes by ref.
    has_ref_index: bool,
    /// It has the server's tables of builds and pull requests, and the role can read them.
    pub(super) has_builds: bool,
}

/// Returns the newest event that has replaced this one at the endpoint, and so all of its deliveries. Returns `None` also
/// for an event that has expired, or is neither a push nor a change of a pull request. Returns the nil
/// id if such an event may have been removed without a summary.
pub async fn outdating_event(
    client: &impl Sql,
    endpoint_id: Uuid,
    event_id: Uuid,
) -> Result<Option<Uuid>, DatabaseError> {
    OutdatedRule::read(client).await?.newest_event(client, endpoint_id, event_id, Counted::All).await
}

impl OutdatedRule {
    /// The rules whose SQL differs, for the shapes of statements.
    pub(in crate::store) const SHAPES: [Self; 2] =
        [Self { has_ref_index: true, has_builds: false }, Self { has_ref_index: true, has_builds: true }];

    pub(in crate::store) async fn read(client: &impl Sql) -> Result<Self, DatabaseError> {
        statement!(
            READ_AVAILABLE_TABLES = "
            SELECT to_regclass('outbox_events_by_repository_ref') IS NOT NULL AS has_ref_index,
                   bool_and(has_table_privilege(to_regclass(name), 'SELECT') IS TRUE) AS has_builds
              FROM unnest(ARRAY['pull_request_changes', 'expected_builds', 'build_endings']) AS name"
        );
        let row = client.fetch_one(&READ_AVAILABLE_TABLES, &[]).await?;
        Ok(read_row!(row => OutdatedRule { has_ref_index, has_builds }))
    }

    /// Whether the rule works for such events.
    pub(in crate::store) fn covers(self, kind: SubjectKind) -> bool {
        match kind {
            SubjectKind::Ref => self.has_ref_index,
            SubjectKind::PullRequest => self.has_builds,
        }
    }

    /// The value of `{NEEDS_NO_BUILD}` in [`COUNTED_DELIVERY`].
    pub(in crate::store) fn needs_no_build(self) -> &'static str {
        if self.has_builds { NEEDS_NO_BUILD } else { "false" }
    }

    /// A query for up to `limit` deliveries that outdate `own`, stored or expired, newest event first. It examines the
    /// newest `examined_max` events.
    fn outdating_deliveries(self, counted: Counted, examined_max: &str, limit: u32) -> String {
        let expired = EXPIRED_OUTDATING.to_string().replace("{SUBJECT}", &repository_subject(self));
        let changes = if self.has_builds { format!("UNION ALL ({OUTDATING_CHANGES})") } else { String::new() };
        format!("({OUTDATING_PUSHES}) {changes} UNION ALL ({expired}) ORDER BY happened_at DESC, tiebreak DESC LIMIT {limit}")
            .replace("{EXAMINED_MAX}", examined_max)
            .replace("{LIMIT}", &limit.to_string())
            .replace("{COUNTED_DELIVERY}", &COUNTED_DELIVERY.to_string())
            .replace("{COUNTS_PENDING}", counted.counts_pending())
            .replace("{NEEDS_NO_BUILD}", self.needs_no_build())
    }

    /// A query for the outdated ones among the rows of `letters`, which examines the newest `examined_max` events of
    /// each subject.
    pub(super) fn outdated_letters(self, counted: Counted, examined_max: &str) -> String {
        OUTDATED_AMONG
            .to_string()
            .replace("{ASKED}", "SELECT delivery_id, endpoint_id, event_id, event_created_at FROM letters")
            .replace("{SUBJECT}", &repository_subject(self))
            .replace("{OUTDATING_DELIVERIES}", &self.outdating_deliveries(counted, examined_max, 1))
    }

    /// Finds the newest delivery that outdates each of these, by the id of the outdated one.
    pub(super) async fn find_newest(
        self,
        client: &impl Sql,
        originals: &[&Original],
        counted: Counted,
    ) -> Result<HashMap<Uuid, NewerDelivery>, DatabaseError> {
        if originals.is_empty() {
            return Ok(HashMap::new());
        }
        let delivery_ids = column(originals, |original| original.delivery_id);
        let endpoint_ids = column(originals, |original| original.endpoint_id);
        let event_ids = column(originals, |original| original.event_id);
        let times = column(originals, |original| original.event_created_at);
        let statement = find_outdated(self, counted);
        let rows = client.fetch_all(&statement, &[&delivery_ids, &endpoint_ids, &event_ids, &times]).await?;
        rows.iter().map(|row| Ok((row.try_get("outdated_id")?, NewerDelivery::from_row(row)?))).collect()
    }

    /// Finds up to `limit` deliveries that outdate an event at an endpoint, newest event first.
    pub(super) async fn find(
        self,
        client: &impl Sql,
        (endpoint_id, event_id): (Uuid, Uuid),
        counted: Counted,
        limit: u32,
    ) -> Result<Vec<NewerDelivery>, DatabaseError> {
        let statement = find_outdating(self, counted, limit);
        client.fetch_all(&statement, &[&endpoint_id, &event_id]).await?.iter().map(NewerDelivery::from_row).collect()
    }

    pub(super) async fn newest_event(
        self,
        client: &impl Sql,
        endpoint_id: Uuid,
        event_id: Uuid,
        counted: Counted,
    ) -> Result<Option<Uuid>, DatabaseError> {
        if self.has_ref_index
            && let Some(newer) = self.find(client, (endpoint_id, event_id), counted, 1).await?.pop()
        {
            return Ok(Some(newer.event_id));
        }
        Ok(expired::lacks_summary(client, self, (endpoint_id, event_id)).await?.then_some(Uuid::nil()))
    }

    /// Every rule with every way of counting, for the shapes of statements.
    fn counting_shapes() -> impl Iterator<Item = (Self, Counted)> {
        Self::SHAPES.into_iter().flat_map(|rule| Counted::VARIANTS.iter().map(move |counted| (rule, *counted)))
    }
}

statement! {
    fn find_outdated(rule: OutdatedRule, counted: Counted) = "
        WITH letters (delivery_id, endpoint_id, event_id, event_created_at) AS (
            SELECT unnest($1::uuid[]), unnest($2::uuid[]), unnest($3::uuid[]), unnest($4::timestamptz[]))
        {OUTDATED_AMONG}",
        OUTDATED_AMONG = rule.outdated_letters(counted, "ALL");
    shapes = OutdatedRule::counting_shapes().map(|(rule, counted)| find_outdated(rule, counted));
}

statement! {
    /// `OFFSET 0` finds the event by its id, and keeps the planner from computing `min` by a scan in the order of time.
    fn find_outdating(rule: OutdatedRule, counted: Counted, limit: u32) = "
        SELECT o.delivery_id, o.event_id, o.event_created_at, o.is_published
          FROM (SELECT $1::uuid AS endpoint_id, $2::uuid AS event_id, min(created_at) AS created_at
                  FROM (SELECT created_at FROM outbox_events WHERE event_id = $2 OFFSET 0) AS stored) AS own
         CROSS JOIN LATERAL ({OUTDATING_DELIVERIES}) AS o",
        OUTDATING_DELIVERIES = rule.outdating_deliveries(counted, "ALL", limit);
    shapes = OutdatedRule::counting_shapes().map(|(rule, counted)| find_outdating(rule, counted, 1));
}
