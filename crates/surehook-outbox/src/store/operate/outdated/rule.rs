//! Defines when an event of a repository is *outdated* at an endpoint. Every way to send an event again applies this.
//!
//! An event is outdated if a newer one about the same ref or pull request was delivered to the endpoint, is pending
//! there, or was withheld because the forge sends it. A withheld event that is known to need no build does not count.
//! `create` and `delete` are webhooks of a push event.
//!
//! In the SQL fragments, `own` has the `endpoint_id`, `event_id` and `created_at` of the event in question.

use jiff::Timestamp;
use tokio_postgres::Row;
use uuid::Uuid;

use crate::store::{DatabaseError, Sql, read_row};

/// The newer pushes to the ref, through the index `outbox_events_by_repository_ref`. That index cuts long names.
const NEWER_PUSHES: &str = r#"
    SELECT e.event_id, e.created_at AS queued_since, e.created_at AS happened_at, e.position_in_call AS tiebreak
      FROM outbox_events AS e
     WHERE e.event_type = 'RepositoryPushed' AND e.created_at >= own.created_at
       AND (e.aggregate_id || ' ' || surehook_push_field(e.payload, 'ref')) COLLATE "C"
           = subject.aggregate_id || ' ' || subject.indexed_ref
       AND (length(subject.indexed_ref) < 500 OR outbox_push_ref(e.payload) = subject.ref)
       AND (e.created_at > own.created_at OR e.position_in_call > subject.position_in_call)"#;

const OWN_PUSH: &str = "
    SELECT aggregate_id, position_in_call,
           surehook_push_field(payload, 'ref') AS indexed_ref, outbox_push_ref(payload) AS ref
      FROM outbox_events
     WHERE event_id = own.event_id AND created_at = own.created_at AND event_type = 'RepositoryPushed'";

/// The newer changes of the pull request's head or state, by the forge's clock, because its events can arrive in any
/// order. Every event of a draft or a closed pull request has a row, even a label, so those must differ from `subject`.
const NEWER_CHANGES: &str = "
    SELECT c.event_id, '-infinity'::timestamptz AS queued_since, c.updated_at AS happened_at, c.created_at AS tiebreak
      FROM pull_request_changes AS c
     WHERE c.repository_id = subject.repository_id AND c.ref = subject.ref
       AND (c.updated_at, c.created_at) > (subject.updated_at, subject.created_at)
       AND CASE c.change WHEN 'closed' THEN subject.change <> 'closed'
                         WHEN 'draft' THEN subject.change <> 'draft' OR c.head_sha <> subject.head_sha
                         ELSE true END";

const OWN_CHANGE: &str = "
    SELECT repository_id, ref, change, head_sha, updated_at, created_at
      FROM pull_request_changes WHERE event_id = own.event_id";

/// The deliveries of event `newer` at the endpoint. `state` is NULL if one failed, or was skipped by an operator.
const DELIVERIES: &str = "
    SELECT d.delivery_id, d.event_created_at, d.seq, bool_or(a.is_withheld) OVER () AS was_event_withheld,
           CASE WHEN a.is_published THEN 'published'
                WHEN a.is_withheld THEN 'withheld'
                WHEN d.seq > l.done_seq AND (l.ready_at < 'infinity' OR NOT a.has_ended) THEN 'pending' END AS state
      FROM outbox_deliveries AS d
     CROSS JOIN LATERAL (SELECT lane_id, done_seq, ready_at FROM outbox_lanes
                          WHERE lane_id = d.lane_id AND endpoint_id IS NOT DISTINCT FROM own.endpoint_id
                          LIMIT 1) AS l
     CROSS JOIN LATERAL (SELECT count(*) > 0 AS has_ended, bool_or(ends = 'published') AS is_published,
                                bool_or(outbox_is_withheld(ends, cause_code, worker)) AS is_withheld
                           FROM outbox_attempts
                          WHERE lane_id = l.lane_id AND seq = d.seq AND ends IS NOT NULL
                            AND created_at >= d.created_at) AS a
     WHERE d.event_id = newer.event_id AND d.created_at >= newer.queued_since";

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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Counted {
    All,
    /// No pending ones, which can still fail.
    Ended,
    /// For a dead letter that blocks an ordered lane. It is sent before the pending ones, unless the forge sends those.
    AheadOfLane,
}

/// A delivery that outdates an event.
pub(super) struct NewerDelivery {
    pub(super) delivery_id: Uuid,
    pub(super) event_id: Uuid,
    pub(super) event_created_at: Timestamp,
    pub(super) is_published: bool,
}

/// The rule, for the tables that a database has.
#[derive(Clone, Copy)]
pub(in crate::store) struct OutdatedRule {
    /// The database is a surehook server's, which indexes pushes by ref.
    has_ref_index: bool,
    /// It has the server's tables of builds and pull requests, and the role can read them.
    has_builds: bool,
}

/// Returns the newest event that outdates this one at the endpoint, and so all of its deliveries. Returns `None` also
/// for an event that has expired, or is neither a push nor a change of a pull request.
pub async fn outdating_event(
    client: &impl Sql,
    endpoint_id: Uuid,
    event_id: Uuid,
) -> Result<Option<Uuid>, DatabaseError> {
    OutdatedRule::read(client).await?.newest_event(client, endpoint_id, event_id, Counted::All).await
}

impl OutdatedRule {
    pub(in crate::store) async fn read(client: &impl Sql) -> Result<Self, DatabaseError> {
        let sql = "
            SELECT to_regclass('outbox_events_by_repository_ref') IS NOT NULL AS has_ref_index,
                   bool_and(has_table_privilege(to_regclass(name), 'SELECT') IS TRUE) AS has_builds
              FROM unnest(ARRAY['pull_request_changes', 'expected_builds', 'build_endings']) AS name";
        let row = client.query_one(sql, &[]).await?;
        Ok(read_row!(row => OutdatedRule { has_ref_index, has_builds }))
    }

    /// Whether [`Self::outdating_deliveries`] works for such events.
    pub(in crate::store) fn covers(self, kind: SubjectKind) -> bool {
        match kind {
            SubjectKind::Ref => self.has_ref_index,
            SubjectKind::PullRequest => self.has_builds,
        }
    }

    pub(super) fn covered_kinds(self) -> Vec<SubjectKind> {
        Vec::from_iter([SubjectKind::Ref, SubjectKind::PullRequest].into_iter().filter(|kind| self.covers(*kind)))
    }

    /// A query for the delivery by which the event `newer` outdates older ones, if there is one. `newer` has an
    /// `event_id`, and a time `queued_since` before which it has no deliveries.
    pub(in crate::store) fn counted_delivery(self, counted: Counted) -> String {
        let needs_no_build = if self.has_builds { NEEDS_NO_BUILD } else { "false" };
        let counts_pending = match counted {
            Counted::All => "true",
            Counted::Ended => "false",
            Counted::AheadOfLane => "(SELECT send <> 'always' FROM endpoints WHERE endpoint_id = own.endpoint_id)",
        };
        format!(
            "SELECT delivery_id, event_created_at, state FROM ({DELIVERIES}) AS delivery
              WHERE (state IN ('published', 'withheld') OR state = 'pending' AND {counts_pending})
                AND (was_event_withheld AND {needs_no_build}) IS NOT TRUE
              ORDER BY state = 'published' DESC, seq DESC LIMIT 1"
        )
    }

    /// A query for up to `limit` deliveries that outdate `own`, newest event first, with the columns of `NewerDelivery`.
    /// `examined_max` limits it to that many of the newest events.
    pub(in crate::store) fn outdating_deliveries(
        self,
        kind: SubjectKind,
        counted: Counted,
        examined_max: Option<u32>,
        limit: u32,
    ) -> String {
        let (subject, newer) = match kind {
            SubjectKind::Ref => (OWN_PUSH, NEWER_PUSHES),
            SubjectKind::PullRequest => (OWN_CHANGE, NEWER_CHANGES),
        };
        let examined_max = examined_max.map_or_else(|| "ALL".to_owned(), |events| events.to_string());
        let delivery = self.counted_delivery(counted);
        format!(
            "SELECT found.delivery_id, found.event_id, found.event_created_at, found.state = 'published' AS is_published
               FROM ({subject} LIMIT 1) AS subject
              CROSS JOIN LATERAL (
                    SELECT delivery_id, event_id, event_created_at, state
                      FROM ({newer} ORDER BY happened_at DESC, tiebreak DESC LIMIT {examined_max}) AS newer
                     CROSS JOIN LATERAL ({delivery}) AS counted
                     ORDER BY happened_at DESC, tiebreak DESC LIMIT {limit}) AS found"
        )
    }

    /// Runs [`Self::outdating_deliveries`] for one endpoint and event.
    pub(super) async fn find(
        self,
        client: &impl Sql,
        (endpoint_id, event_id): (Uuid, Uuid),
        kind: SubjectKind,
        counted: Counted,
        limit: u32,
    ) -> Result<Vec<NewerDelivery>, DatabaseError> {
        let outdating = self.outdating_deliveries(kind, counted, None, limit);
        let sql = format!(
            "SELECT o.delivery_id, o.event_id, o.event_created_at, o.is_published
               FROM (SELECT $1::uuid AS endpoint_id, $2::uuid AS event_id, min(created_at) AS created_at
                       FROM (SELECT created_at FROM outbox_events WHERE event_id = $2 OFFSET 0) AS stored) AS own
              CROSS JOIN LATERAL ({outdating}) AS o"
        );
        let read =
            |row: &Row| Ok(read_row!(row => NewerDelivery { delivery_id, event_id, event_created_at, is_published }));
        client.query(&sql, &[&endpoint_id, &event_id]).await?.iter().map(read).collect()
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
        Ok(None)
    }
}
