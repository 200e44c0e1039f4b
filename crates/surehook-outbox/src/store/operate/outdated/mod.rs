//! Checks whether a delivery that is about to be sent again is outdated.
//!
//! `rule` decides for pushes and pull requests, and `tags` between different tags. Other subjects, such as an alert's,
//! are compared within the lane. `expired` extends these checks beyond the retention period.

pub(in crate::store) mod expired;
pub mod marking;
pub mod rule;
pub mod tags;

use std::sync::Arc;

use jiff::Timestamp;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use uuid::Uuid;

use super::bodies::IS_INSPECTED;
use super::dead_letters::{DeadLetter, find_dead_letter};
use super::replay::{Replayed, SubjectOf};
use rule::{COUNTED_DELIVERY, Counted, NewerDelivery, OutdatedRule, SubjectKind};
use tags::HigherTags;

/// A replay is compared with at most this many of the lane's newest deliveries. In a surehook server's database, a push
/// or a pull request's event is compared with all newer ones about its ref or pull request, in any lane.
pub const COMPARED_MAX: i64 = 1_000;
/// Payloads read per query, to bound memory use.
const PAGE: usize = 20;
/// The pushes to the same ref whose payloads are compared, if the subject is not simply that ref.
const PUSHES_COMPARED_MAX: u32 = 100;

/// The delivery that is about to be sent again.
#[derive(Clone)]
pub(super) struct Original {
    pub(super) delivery_id: Uuid,
    pub(super) endpoint_id: Uuid,
    pub(super) ordering_key: String,
    pub(super) event_id: Uuid,
    pub(super) event_created_at: Timestamp,
}

impl From<&DeadLetter> for Original {
    fn from(letter: &DeadLetter) -> Self {
        let DeadLetter { delivery_id, endpoint_id, event_id, event_created_at, .. } = *letter;
        Self { delivery_id, endpoint_id, ordering_key: letter.ordering_key.clone(), event_id, event_created_at }
    }
}

impl Original {
    /// Whether newer events share its lane. An unordered endpoint has a lane for each event.
    fn is_ordered(&self) -> bool {
        self.ordering_key != self.event_id.to_string()
    }
}

/// Whether a dead letter that blocks its lane is an outdated event of a repository.
pub(super) async fn is_blocker_outdated(client: &impl Sql, delivery_id: Uuid) -> Result<bool, DatabaseError> {
    let Some(letter) = find_dead_letter(client, delivery_id).await? else { return Ok(false) };
    let counted = if Original::from(&letter).is_ordered() { Counted::AheadOfLane } else { Counted::All };
    let rule = OutdatedRule::read(client).await?;
    let newer = rule.newest_event(client, letter.endpoint_id, letter.event_id, counted).await?;
    let higher_tag = tags::find(client, rule, (letter.endpoint_id, letter.event_id), counted).await?;
    Ok(newer.is_some() || higher_tag.is_some() || expired::is_presumed_outdated(client, delivery_id).await?)
}

/// Where a delivery that is sent again ends up among the pending ones of its lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Placement {
    Last,
    /// The caller sorts the lane afterwards, so a higher tag that is pending follows it.
    InEventOrder,
}

/// How the newer events with the same subject are found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SubjectSearch {
    /// The database knows the subject.
    Rule(SubjectKind),
    /// By the payloads in the lane.
    Lane,
    /// Also by those of the ref's pushes. The subject is not the indexed ref, for example because that is not UTF-8.
    LaneAndRef,
}

/// The subject of a delivery and the position of its event.
pub(super) struct Topic {
    letter: Original,
    subject_of: SubjectOf,
    pub(super) subject: String,
    /// Orders the events of one enqueue call, which share a timestamp.
    pub(super) position: i32,
    rule: OutdatedRule,
    search: SubjectSearch,
    is_tag: bool,
    is_presumed_outdated: bool,
    pub(super) placement: Placement,
    /// Set by a caller that checks many dead letters.
    pub(super) higher_tags: Option<Arc<HigherTags>>,
}

impl Topic {
    /// Returns `None` if the event has no subject.
    pub(super) async fn read(
        client: &impl Sql,
        letter: Original,
        subject_of: SubjectOf,
    ) -> Result<Option<Self>, DatabaseError> {
        statement!(
            READ_EVENT = "
            SELECT CASE WHEN {IS_INSPECTED} THEN payload END AS payload, position_in_call,
                   CASE WHEN event_type = 'RepositoryPushed' THEN outbox_push_ref(payload) END AS ref
              FROM outbox_events WHERE event_id = $1 AND created_at = $2",
            IS_INSPECTED,
            PAYLOAD = "payload",
            EVENT_TYPE = "event_type"
        );
        // A dead letter counts as the last of its enqueue call.
        statement!(
            READ_LETTER_OF_EXPIRED_EVENT = "
            SELECT CASE WHEN {IS_INSPECTED} THEN body END AS payload, 2147483647 AS position_in_call,
                   NULL::text AS ref
              FROM outbox_dlq WHERE delivery_id = $1",
            IS_INSPECTED,
            PAYLOAD = "body",
            EVENT_TYPE = "event_type"
        );
        let row = match client.fetch_optional(&READ_EVENT, &[&letter.event_id, &letter.event_created_at]).await? {
            Some(event) => Some(event),
            None => client.fetch_optional(&READ_LETTER_OF_EXPIRED_EVENT, &[&letter.delivery_id]).await?,
        };
        let Some(row) = row else { return Ok(None) };

        let rule = OutdatedRule::read(client).await?;
        let is_presumed_outdated = expired::is_presumed_outdated(client, letter.delivery_id).await?;
        let indexed_ref = row.try_get::<_, Option<&str>>("ref")?.filter(|_| rule.covers(SubjectKind::Ref));
        let (subject, search) = match (row.try_get::<_, Option<&[u8]>>("payload")?.and_then(subject_of), indexed_ref) {
            (Some(subject), Some(name)) if subject == name => (subject, SubjectSearch::Rule(SubjectKind::Ref)),
            (Some(subject), Some(_)) => (subject, SubjectSearch::LaneAndRef),
            (Some(subject), None) => (subject, SubjectSearch::Lane),
            (None, _) => match pull_request_of(client, rule, letter.event_id).await? {
                Some(name) => (name, SubjectSearch::Rule(SubjectKind::PullRequest)),
                None if is_presumed_outdated => ("its ref or pull request".to_owned(), SubjectSearch::Lane),
                None => return Ok(None),
            },
        };

        // An unordered lane has no other event to compare with.
        let can_be_outdated = search != SubjectSearch::Lane || letter.is_ordered();
        let is_presumed_outdated = is_presumed_outdated
            || can_be_outdated
                && expired::lacks_summary(client, rule, (letter.endpoint_id, letter.event_id), false).await?;

        let position = row.try_get("position_in_call")?;
        let is_tag = indexed_ref.is_some_and(|name| name.starts_with("refs/tags/"));
        Ok(Some(Self {
            letter,
            subject_of,
            subject,
            position,
            rule,
            search,
            is_tag,
            is_presumed_outdated,
            placement: Placement::Last,
            higher_tags: None,
        }))
    }

    pub(super) fn is_ordered(&self) -> bool {
        self.letter.is_ordered()
    }

    /// Returns the refusal if the delivery is outdated. The lane's payloads up to `after_seq` are not compared again.
    pub(super) async fn outdated_by(
        &self,
        client: &impl Sql,
        after_seq: i64,
    ) -> Result<Option<Replayed>, DatabaseError> {
        if let Some(refusal) = self.replaced_by(client, after_seq).await? {
            return Ok(Some(refusal));
        }
        let counted = match self.placement {
            Placement::Last => Counted::All,
            Placement::InEventOrder => Counted::AheadOfLane,
        };
        self.higher_tag(client, counted).await
    }

    /// Like [`Self::outdated_by`], but only a newer event with the same subject counts.
    async fn replaced_by(&self, client: &impl Sql, after_seq: i64) -> Result<Option<Replayed>, DatabaseError> {
        if let SubjectSearch::Rule(kind) = self.search {
            return self.apply_rule(client, kind, Counted::All).await;
        }
        let Original { delivery_id, endpoint_id, ordering_key, event_id, event_created_at } = &self.letter;
        let mut later = Vec::new();
        if self.search == SubjectSearch::LaneAndRef && after_seq == 0 {
            let own = (*endpoint_id, *event_id);
            let pushes = self.rule.find(client, own, SubjectKind::Ref, Counted::All, PUSHES_COMPARED_MAX).await?;
            later.extend(pushes.iter().map(|push| (push.event_id, push.event_created_at)));
        }
        let params: Params<'_> =
            &[endpoint_id, ordering_key, delivery_id, event_created_at, event_id, &COMPARED_MAX, &after_seq];
        statement!(LIST_LATER_IN_LANE = include_str!("sql/later_in_lane.sql"));
        for row in client.fetch_all(&LIST_LATER_IN_LANE, params).await? {
            later.push((row.try_get(0)?, row.try_get(1)?));
        }
        if let Some(refusal) = self.compare_payloads(client, &later).await? {
            return Ok(Some(refusal));
        }

        Ok(self.decide(expired::find_in_lane(client, &self.letter, &self.subject).await?))
    }

    /// Like [`Self::outdated_by`], for a dead letter that blocks an ordered lane and is sent before the rest of it.
    pub(super) async fn outdated_at_head_by(&self, client: &impl Sql) -> Result<Option<Replayed>, DatabaseError> {
        let refusal = match self.search {
            SubjectSearch::Rule(kind) => self.apply_rule(client, kind, Counted::AheadOfLane).await?,
            SubjectSearch::LaneAndRef => self.apply_rule(client, SubjectKind::Ref, Counted::AheadOfLane).await?,
            SubjectSearch::Lane => self.decide(None),
        };
        if refusal.is_some() {
            return Ok(refusal);
        }
        self.higher_tag(client, Counted::AheadOfLane).await
    }

    async fn higher_tag(&self, client: &impl Sql, counted: Counted) -> Result<Option<Replayed>, DatabaseError> {
        if !self.is_tag {
            return Ok(None);
        }
        let own = (self.letter.endpoint_id, self.letter.event_id);
        let higher = match &self.higher_tags {
            Some(known) => known.get(own, counted),
            None => tags::find(client, self.rule, own, counted).await?,
        };
        Ok(higher.map(|tag| Replayed::Outdated {
            by: tag.delivery_id,
            published: tag.is_published,
            subject: format!("{}*", tag.prefix),
        }))
    }

    async fn apply_rule(
        &self,
        client: &impl Sql,
        kind: SubjectKind,
        counted: Counted,
    ) -> Result<Option<Replayed>, DatabaseError> {
        let own = (self.letter.endpoint_id, self.letter.event_id);
        let newest = self.rule.find(client, own, kind, counted, 1).await?.pop();
        Ok(self.decide(newest))
    }

    fn decide(&self, newer: Option<NewerDelivery>) -> Option<Replayed> {
        match newer {
            Some(newer) => Some(self.refusal(newer.delivery_id, newer.is_published)),
            None if self.is_presumed_outdated => Some(self.refusal(Uuid::nil(), false)),
            None => None,
        }
    }

    /// Finds the first of these events that is newer, counts by the rule, and has the same subject.
    async fn compare_payloads(
        &self,
        client: &impl Sql,
        events: &[(Uuid, Timestamp)],
    ) -> Result<Option<Replayed>, DatabaseError> {
        let statement = read_newer_payloads(self.rule);
        let Original { endpoint_id, event_created_at, .. } = &self.letter;
        for page in events.chunks(PAGE) {
            let (ids, times): (Vec<Uuid>, Vec<Timestamp>) = page.iter().copied().unzip();
            for row in
                client.fetch_all(&statement, &[endpoint_id, &ids, &times, event_created_at, &self.position]).await?
            {
                if (self.subject_of)(row.try_get("payload")?).as_deref() == Some(self.subject.as_str()) {
                    return Ok(Some(self.refusal(row.try_get("delivery_id")?, row.try_get("is_published")?)));
                }
            }
        }
        Ok(None)
    }

    fn refusal(&self, by: Uuid, published: bool) -> Replayed {
        Replayed::Outdated { by, published, subject: self.subject.clone() }
    }
}

/// The ref of the pull request whose head or state the event reports.
async fn pull_request_of(
    client: &impl Sql,
    rule: OutdatedRule,
    event_id: Uuid,
) -> Result<Option<String>, DatabaseError> {
    statement!(FIND_PULL_REQUEST = "SELECT ref FROM pull_request_changes WHERE event_id = $1");
    if !rule.covers(SubjectKind::PullRequest) {
        return Ok(None);
    }
    Ok(client.fetch_optional(&FIND_PULL_REQUEST, &[&event_id]).await?.map(|row| row.try_get(0)).transpose()?)
}

statement! {
    /// Reads those of the events `$2` at the times `$3` that follow the time `$4` and position `$5`, and count at endpoint
    /// `$1`. No forge sends an application's event that `never` has withheld.
    fn read_newer_payloads(rule: OutdatedRule) = "
        SELECT counted.delivery_id, e.payload, counted.state = 'published' AS is_published
          FROM (SELECT $1::uuid AS endpoint_id) AS own
         CROSS JOIN unnest($2::uuid[], $3::timestamptz[]) WITH ORDINALITY AS newer (event_id, queued_since, nth)
          JOIN outbox_events AS e ON e.event_id = newer.event_id AND e.created_at = newer.queued_since
         CROSS JOIN LATERAL ({COUNTED_DELIVERY}) AS counted
         WHERE (e.created_at > $4 OR e.position_in_call > $5) AND {IS_INSPECTED}
           AND (counted.state <> 'withheld' OR e.event_type = 'RepositoryPushed')
         ORDER BY newer.nth",
        COUNTED_DELIVERY,
        COUNTS_PENDING = Counted::All.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build(),
        IS_INSPECTED,
        PAYLOAD = "e.payload",
        EVENT_TYPE = "e.event_type";
    shapes = OutdatedRule::SHAPES.map(read_newer_payloads);
}
