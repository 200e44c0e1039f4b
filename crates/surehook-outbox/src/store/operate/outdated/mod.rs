//! Checks whether a delivery that is about to be sent again is outdated.
//!
//! `rule` decides for pushes and pull requests, and `tags` between different tags. Other subjects, such as an alert's,
//! are compared within the lane. `expired` extends these checks beyond the retention period.

pub(in crate::store) mod expired;
pub mod marking;
pub mod rule;
pub mod tags;

use std::collections::HashMap;

use jiff::Timestamp;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::bodies::IS_INSPECTED;
use super::replay::{Replayed, SubjectOf, read_letters};
use crate::store::column;
use expired::{IS_PRESUMED, LACKS_SUMMARY, PULL_REQUEST_SUBJECT, any_subject};
use rule::{COUNTED_DELIVERY, Counted, NewerDelivery, OutdatedRule, SubjectKind};

/// A replay is compared with at most this many of the lane's newest deliveries. In a surehook server's database, a push
/// or a pull request's event is compared with all newer ones about its ref or pull request, in any lane.
pub const COMPARED_MAX: i64 = 1_000;
/// Payloads read per query, to bound memory use.
const PAGE: usize = 20;
/// The pushes to the same ref whose payloads are compared, if the subject is not simply that ref.
const PUSHES_COMPARED_MAX: u32 = 100;
/// A check covers deliveries until it has read this many bytes of their payloads.
const PAYLOAD_BYTES_MAX: i64 = 4 * 1024 * 1024;
/// It also ends at this many whose subjects are compared within their lanes, because each takes its own statements.
const LANE_SEARCHES_MAX: usize = 100;

/// The delivery that is about to be sent again.
#[derive(Clone)]
pub(super) struct Original {
    pub(super) delivery_id: Uuid,
    pub(super) endpoint_id: Uuid,
    pub(super) ordering_key: String,
    pub(super) event_id: Uuid,
    pub(super) event_created_at: Timestamp,
    /// The last position in its lane, or 0 if the lane was removed.
    pub(super) last_seq: i64,
    pub(super) placement: Placement,
}

impl Original {
    /// Whether newer events share its lane. An unordered endpoint has a lane for each event.
    pub(super) fn is_ordered(&self) -> bool {
        self.ordering_key != self.event_id.to_string()
    }
}

/// Whether a dead letter that blocks its lane is an outdated event of a repository.
pub(super) async fn is_blocker_outdated(client: &impl Sql, delivery_id: Uuid) -> Result<bool, DatabaseError> {
    let Some(letter) = read_letters(client, &[delivery_id]).await?.pop() else { return Ok(false) };
    let letter = letter.original;
    let counted = if letter.is_ordered() { Counted::AheadOfLane } else { Counted::All };
    let rule = OutdatedRule::read(client).await?;
    let newer = rule.newest_event(client, letter.endpoint_id, letter.event_id, counted).await?;
    let higher_tag = tags::find(client, rule, (letter.endpoint_id, letter.event_id), counted).await?;
    Ok(newer.is_some() || higher_tag.is_some() || expired::is_presumed_outdated(client, delivery_id).await?)
}

/// Where a delivery that is sent again ends up among the pending ones of its lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Placement {
    Last,
    /// The caller sorts the lane afterwards, so a higher tag that is pending follows it.
    InEventOrder,
    /// It blocks an ordered lane, and is sent before the rest of it.
    Head,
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
struct Topic {
    subject: String,
    /// The repository or the lane within which subjects are compared.
    scope: String,
    search: SubjectSearch,
    /// Higher for a newer event. The number orders the events of one enqueue call, which share a timestamp.
    order: (Timestamp, i64),
    /// Events of a pull request with the same such state do not outdate each other.
    lasting_state: Option<String>,
    is_tag: bool,
    is_presumed_outdated: bool,
    /// The position up to which the payloads in its lane were compared, and what that has found.
    compared_until: Option<i64>,
    newer_in_lane: Option<NewerDelivery>,
}

/// Checks deliveries in batches, with a fixed number of statements for the pushes and pull requests of each.
pub(super) struct OutdatedCheck {
    subject_of: SubjectOf,
    rule: Option<OutdatedRule>,
    /// Those of the current batch that have a subject, by delivery.
    topics: HashMap<Uuid, Topic>,
    /// The positions of the batch's events in their enqueue calls, by delivery.
    positions: HashMap<Uuid, i32>,
    /// The newest deliveries that have passed, by endpoint, scope and subject. The database does not show them as
    /// pending yet. A newer one can come first among the events of one call, or those of a pull request.
    passed: HashMap<(Uuid, String, String), Vec<(Uuid, Topic)>>,
}

impl OutdatedCheck {
    pub(super) fn new(subject_of: SubjectOf) -> Self {
        Self { subject_of, rule: None, topics: HashMap::new(), positions: HashMap::new(), passed: HashMap::new() }
    }

    /// Starts a batch with the first of these deliveries, at least one, and returns their number. They are in the order
    /// of their events. Call it before locking their lanes, because it compares payloads, which is slow.
    pub(super) async fn read(&mut self, client: &impl Sql, originals: &[Original]) -> Result<usize, DatabaseError> {
        let Some(first) = originals.first() else { return Ok(0) };
        // Only a pull request has another order than that of the events.
        let may_outdate = |(_, topic): &(Uuid, Topic)| {
            topic.order.0 >= first.event_created_at || topic.search == SubjectSearch::Rule(SubjectKind::PullRequest)
        };
        self.passed.retain(|_, passed| passed.iter().any(may_outdate));
        self.topics.clear();
        self.positions.clear();
        let rule = OutdatedRule::read(client).await?;
        self.rule = Some(rule);

        let delivery_ids = column(originals, |original| original.delivery_id);
        let endpoint_ids = column(originals, |original| original.endpoint_id);
        let event_ids = column(originals, |original| original.event_id);
        let times = column(originals, |original| original.event_created_at);
        let params: Params<'_> = &[&delivery_ids, &endpoint_ids, &event_ids, &times, &PAYLOAD_BYTES_MAX];
        let rows = client.fetch_all(&read_topics(rule), params).await?;

        let mut lane_searches = 0;
        for (index, (original, row)) in originals.iter().zip(&rows).enumerate() {
            if lane_searches == LANE_SEARCHES_MAX {
                return Ok(index);
            }
            self.positions.insert(original.delivery_id, row.try_get("position_in_call")?);
            let Some(mut topic) = Topic::from_row(row, original, rule, self.subject_of)? else { continue };
            topic.compare_lane(client, original, rule, self.subject_of).await?;
            lane_searches += usize::from(topic.compared_until.is_some());
            self.topics.insert(original.delivery_id, topic);
        }
        Ok(rows.len())
    }

    fn has_subject(&self, delivery_id: Uuid) -> bool {
        self.topics.contains_key(&delivery_id)
    }

    /// Orders the deliveries of events that share a timestamp.
    pub(super) fn position(&self, delivery_id: Uuid) -> Option<i32> {
        self.positions.get(&delivery_id).copied()
    }

    /// Ends the batch, and returns the refusals of those of these deliveries that are outdated. The caller sends the others.
    pub(super) async fn refusals(
        &mut self,
        client: &impl Sql,
        originals: &[Original],
    ) -> Result<HashMap<Uuid, Replayed>, DatabaseError> {
        let mut refusals = self.find_lower_tags(client, originals).await?;
        refusals.extend(self.find_replaced(client, originals).await?);

        for original in originals {
            let id = original.delivery_id;
            let Some(topic) = self.topics.remove(&id).filter(|_| !refusals.contains_key(&id)) else { continue };
            let key = (original.endpoint_id, topic.scope.clone(), topic.subject.clone());
            let passed = self.passed.entry(key).or_default();
            let newer = passed.iter().find(|(_, other)| other.outdates(&topic));
            if let Some((by, _)) = newer.filter(|_| original.placement != Placement::Head) {
                refusals.insert(id, topic.refusal(*by, false));
            } else {
                passed.retain(|(_, other)| other.lasting_state != topic.lasting_state || other.order > topic.order);
                passed.push((id, topic));
            }
        }
        Ok(refusals)
    }

    /// The refusals because of a newer event with the same subject.
    async fn find_replaced(
        &mut self,
        client: &impl Sql,
        originals: &[Original],
    ) -> Result<HashMap<Uuid, Replayed>, DatabaseError> {
        let Some(rule) = self.rule else { return Ok(HashMap::new()) };
        let (mut behind, mut heads) = (Vec::new(), Vec::new());
        let mut newer = HashMap::new();
        for original in originals {
            let Some(topic) = self.topics.get_mut(&original.delivery_id) else { continue };
            match (original.placement, topic.search) {
                (Placement::Head, SubjectSearch::Lane) => {}
                (Placement::Head, _) => heads.push(original),
                (_, SubjectSearch::Rule(_)) => behind.push(original),
                (_, SubjectSearch::Lane | SubjectSearch::LaneAndRef) => {
                    topic.compare_lane(client, original, rule, self.subject_of).await?;
                    newer.extend(topic.newer_in_lane.map(|found| (original.delivery_id, found)));
                }
            }
        }
        newer.extend(rule.find_newest(client, &behind, Counted::All).await?);
        newer.extend(rule.find_newest(client, &heads, Counted::AheadOfLane).await?);

        let mut refusals = HashMap::new();
        for Original { delivery_id, .. } in originals {
            let Some(topic) = self.topics.get(delivery_id) else { continue };
            if let Some(newer) = newer.get(delivery_id) {
                refusals.insert(*delivery_id, topic.refusal(newer.delivery_id, newer.is_published));
            } else if topic.is_presumed_outdated {
                refusals.insert(*delivery_id, topic.refusal(Uuid::nil(), false));
            }
        }
        Ok(refusals)
    }

    /// The refusals because of a tag with a higher version.
    async fn find_lower_tags(
        &self,
        client: &impl Sql,
        originals: &[Original],
    ) -> Result<HashMap<Uuid, Replayed>, DatabaseError> {
        let mut refusals = HashMap::new();
        let Some(rule) = self.rule else { return Ok(refusals) };
        let is_tag = |original: &&Original| self.topics.get(&original.delivery_id).is_some_and(|topic| topic.is_tag);
        let (last, ahead): (Vec<&Original>, Vec<&Original>) =
            originals.iter().filter(is_tag).partition(|original| original.placement == Placement::Last);

        for (originals, counted) in [(last, Counted::All), (ahead, Counted::AheadOfLane)] {
            let events = column(&originals, |original| (original.endpoint_id, original.event_id));
            let higher = tags::find_many(client, rule, &events, counted).await?;
            for (original, event) in originals.iter().zip(&events) {
                let Some(tag) = higher.get(event) else { continue };
                let subject = format!("{}*", tag.prefix);
                let refusal = Replayed::Outdated { by: tag.delivery_id, published: tag.is_published, subject };
                refusals.insert(original.delivery_id, refusal);
            }
        }
        Ok(refusals)
    }
}

impl Topic {
    /// Returns `None` if the event has no subject.
    fn from_row(
        row: &Row,
        original: &Original,
        rule: OutdatedRule,
        subject_of: SubjectOf,
    ) -> Result<Option<Self>, DatabaseError> {
        let is_presumed_outdated: bool = row.try_get("is_presumed_outdated")?;
        let indexed_ref = row.try_get::<_, Option<&str>>("ref")?.filter(|_| rule.covers(SubjectKind::Ref));
        let subject = match row.try_get("payload")? {
            Some(payload) => subject_of(row.try_get("event_type")?, payload),
            None => None,
        };
        let (subject, search) = match (subject, indexed_ref) {
            (Some(subject), Some(name)) if subject == name => (subject, SubjectSearch::Rule(SubjectKind::Ref)),
            (Some(subject), Some(_)) => (subject, SubjectSearch::LaneAndRef),
            (Some(subject), None) => (subject, SubjectSearch::Lane),
            (None, _) => match row.try_get("pull_request")? {
                Some(name) => (name, SubjectSearch::Rule(SubjectKind::PullRequest)),
                None if is_presumed_outdated => ("its ref or pull request".to_owned(), SubjectSearch::Lane),
                None => return Ok(None),
            },
        };

        // An unordered lane has no other event to compare with.
        let can_be_outdated = search != SubjectSearch::Lane || original.is_ordered();
        Ok(Some(Self {
            subject,
            scope: match search {
                SubjectSearch::Lane => original.ordering_key.clone(),
                _ => row.try_get::<_, Option<String>>("aggregate_id")?.unwrap_or_default(),
            },
            search,
            order: (row.try_get("happened_at")?, row.try_get("tiebreak")?),
            lasting_state: row.try_get("lasting_state")?,
            is_tag: indexed_ref.is_some_and(|name| name.starts_with("refs/tags/")),
            is_presumed_outdated: is_presumed_outdated || can_be_outdated && row.try_get("lacks_summary")?,
            compared_until: None,
            newer_in_lane: None,
        }))
    }

    fn outdates(&self, other: &Self) -> bool {
        self.order > other.order && (self.lasting_state.is_none() || self.lasting_state != other.lasting_state)
    }

    /// Compares the payloads that the lane has gained since the last call, unless the database knows the subject.
    async fn compare_lane(
        &mut self,
        client: &impl Sql,
        original: &Original,
        rule: OutdatedRule,
        subject_of: SubjectOf,
    ) -> Result<(), DatabaseError> {
        let Original { delivery_id, endpoint_id, ordering_key, event_id, event_created_at, last_seq, .. } = original;
        let is_done = self.newer_in_lane.is_some() || self.compared_until == Some(*last_seq);
        if is_done || matches!(self.search, SubjectSearch::Rule(_)) {
            return Ok(());
        }
        let after_seq = self.compared_until.replace(*last_seq).unwrap_or(0);

        let mut later = Vec::new();
        if self.search == SubjectSearch::LaneAndRef && after_seq == 0 {
            let pushes = rule.find(client, (*endpoint_id, *event_id), Counted::All, PUSHES_COMPARED_MAX).await?;
            later.extend(pushes.iter().map(|push| (push.event_id, push.event_created_at)));
        }
        let params: Params<'_> =
            &[endpoint_id, ordering_key, delivery_id, event_created_at, event_id, &COMPARED_MAX, &after_seq];
        statement!(LIST_LATER_IN_LANE = include_str!("sql/later_in_lane.sql"));
        for row in client.fetch_all(&LIST_LATER_IN_LANE, params).await? {
            later.push((row.try_get(0)?, row.try_get(1)?));
        }

        // The first of these events that is newer, counts by the rule, and has the same subject.
        for page in later.chunks(PAGE) {
            let (ids, times): (Vec<Uuid>, Vec<Timestamp>) = page.iter().copied().unzip();
            let params: Params<'_> = &[endpoint_id, &ids, &times, event_created_at, &self.order.1];
            for row in client.fetch_all(&read_newer_payloads(rule), params).await? {
                let subject = subject_of(row.try_get("event_type")?, row.try_get("payload")?);
                if subject.as_ref() == Some(&self.subject) {
                    self.newer_in_lane = Some(NewerDelivery::from_row(&row)?);
                    return Ok(());
                }
            }
        }
        self.newer_in_lane = expired::find_in_lane(client, original, &self.subject).await?;
        Ok(())
    }

    fn refusal(&self, by: Uuid, published: bool) -> Replayed {
        Replayed::Outdated { by, published, subject: self.subject.clone() }
    }
}

/// The value of `{PULL_REQUEST}` in [`read_topics`], with and without the server's table.
const PULL_REQUEST: Fragment = fragment!(
    "
    SELECT e.ref, subject.happened_at, subject.tiebreak, subject.lasting_state
      FROM pull_request_changes AS e, LATERAL ({PULL_REQUEST_SUBJECT}) AS subject (hash, happened_at, tiebreak, lasting_state)
     WHERE e.event_id = own.event_id",
    PULL_REQUEST_SUBJECT
);
const NO_PULL_REQUEST: Fragment = fragment!("SELECT NULL::text, NULL::timestamptz, NULL::bigint, NULL::text");

statement! {
    fn read_topics(rule: OutdatedRule) = include_str!("sql/read_topics.sql"),
        PULL_REQUEST = if rule.covers(SubjectKind::PullRequest) { PULL_REQUEST } else { NO_PULL_REQUEST },
        IS_INSPECTED,
        PAYLOAD = "payload",
        EVENT_TYPE = "event_type",
        IS_PRESUMED,
        LACKS_SUMMARY,
        SUBJECT = any_subject(rule);
    shapes = OutdatedRule::SHAPES.map(read_topics);
}

statement! {
    /// Reads those of the events `$2` at the times `$3` that follow the time `$4` and position `$5`, and count at endpoint
    /// `$1`. No forge sends an application's event that `never` has withheld.
    fn read_newer_payloads(rule: OutdatedRule) = "
        SELECT counted.delivery_id, e.event_id, counted.event_created_at, e.event_type, e.payload,
               counted.state = 'published' AS is_published
          FROM (SELECT $1::uuid AS endpoint_id) AS own
         CROSS JOIN unnest($2::uuid[], $3::timestamptz[]) WITH ORDINALITY AS newer (event_id, queued_since, nth)
          JOIN outbox_events AS e ON e.event_id = newer.event_id AND e.created_at = newer.queued_since
         CROSS JOIN LATERAL ({COUNTED_DELIVERY}) AS counted
         WHERE (e.created_at > $4 OR e.position_in_call > $5::bigint) AND {IS_INSPECTED}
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
