//! Defines when an event of a repository is *outdated* at an endpoint. Every way to send an event again applies this.
//!
//! An event is outdated if a newer one about the same ref or pull request was delivered to the endpoint, is pending
//! there, or was withheld because the forge sends it. A withheld event that is known to need no build does not count.
//! `create` and `delete` are webhooks of a push event. A tag is also outdated by a higher one; see `tags`.
//!
//! In the SQL fragments, `own` has the `endpoint_id`, `event_id` and `created_at` of the event in question.

use jiff::Timestamp;
use strum::VariantArray;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::expired::{self, EXPIRED_OUTDATING, PULL_REQUEST_SUBJECT, REF_SUBJECT};

/// A query for up to `{LIMIT}` deliveries that outdate the push `own`, among the newest `{EXAMINED_MAX}` events. It
/// contains `{COUNTED_DELIVERY}`.
const OUTDATING_PUSHES: Fragment = fragment!(include_str!("sql/rule_outdating_pushes.sql"));

/// Like [`OUTDATING_PUSHES`], for an event of a pull request.
pub(in crate::store) const OUTDATING_CHANGES: Fragment = fragment!(include_str!("sql/rule_outdating_changes.sql"));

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

impl SubjectKind {
    /// The query for the deliveries that outdate such an event: stored ones, and then an expired one.
    pub(super) fn outdating_deliveries(self) -> String {
        let (stored, subject) = match self {
            Self::Ref => (OUTDATING_PUSHES, REF_SUBJECT),
            Self::PullRequest => (OUTDATING_CHANGES, PULL_REQUEST_SUBJECT),
        };
        let expired = EXPIRED_OUTDATING.to_string().replace("{SUBJECT}", subject);
        format!("({stored}) UNION ALL ({expired}) LIMIT {{LIMIT}}")
    }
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
            Self::AheadOfLane => "(SELECT send <> 'always' FROM endpoints WHERE endpoint_id = own.endpoint_id)",
        }
    }
}

/// A delivery that outdates an event.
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

    /// Whether [`SubjectKind::outdating_deliveries`] works for such events.
    pub(in crate::store) fn covers(self, kind: SubjectKind) -> bool {
        match kind {
            SubjectKind::Ref => self.has_ref_index,
            SubjectKind::PullRequest => self.has_builds,
        }
    }

    pub(super) fn covered_kinds(self) -> Vec<SubjectKind> {
        Vec::from_iter([SubjectKind::Ref, SubjectKind::PullRequest].into_iter().filter(|kind| self.covers(*kind)))
    }

    /// The value of `{NEEDS_NO_BUILD}` in [`COUNTED_DELIVERY`].
    pub(in crate::store) fn needs_no_build(self) -> &'static str {
        if self.has_builds { NEEDS_NO_BUILD } else { "false" }
    }

    /// Finds up to `limit` deliveries that outdate an event at an endpoint, newest event first.
    pub(super) async fn find(
        self,
        client: &impl Sql,
        (endpoint_id, event_id): (Uuid, Uuid),
        kind: SubjectKind,
        counted: Counted,
        limit: u32,
    ) -> Result<Vec<NewerDelivery>, DatabaseError> {
        let statement = find_outdating(self, kind, counted, limit);
        client.fetch_all(&statement, &[&endpoint_id, &event_id]).await?.iter().map(NewerDelivery::from_row).collect()
    }

    pub(super) async fn newest_event(
        self,
        client: &impl Sql,
        endpoint_id: Uuid,
        event_id: Uuid,
        counted: Counted,
    ) -> Result<Option<Uuid>, DatabaseError> {
        for kind in self.covered_kinds() {
            if let Some(newer) = self.find(client, (endpoint_id, event_id), kind, counted, 1).await?.pop() {
                return Ok(Some(newer.event_id));
            }
        }
        Ok(expired::lacks_summary(client, self, (endpoint_id, event_id), true).await?.then_some(Uuid::nil()))
    }
}

statement! {
    /// `OFFSET 0` finds the event by its id, and keeps the planner from computing `min` by a scan in the order of time.
    fn find_outdating(rule: OutdatedRule, kind: SubjectKind, counted: Counted, limit: u32) = "
        SELECT o.delivery_id, o.event_id, o.event_created_at, o.is_published
          FROM (SELECT $1::uuid AS endpoint_id, $2::uuid AS event_id, min(created_at) AS created_at
                  FROM (SELECT created_at FROM outbox_events WHERE event_id = $2 OFFSET 0) AS stored) AS own
         CROSS JOIN LATERAL ({OUTDATING_DELIVERIES}) AS o",
        OUTDATING_DELIVERIES = kind.outdating_deliveries(),
        EXAMINED_MAX = "ALL",
        LIMIT = limit,
        COUNTED_DELIVERY,
        COUNTS_PENDING = counted.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = {
        let mut shapes = Vec::new();
        for rule in OutdatedRule::SHAPES {
            for kind in rule.covered_kinds() {
                shapes.extend(Counted::VARIANTS.iter().map(|counted| find_outdating(rule, kind, *counted, 1)));
            }
        }
        shapes
    };
}
