//! Predicts the outcome of a replay without locking or changing anything.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use jiff::Timestamp;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::dead_letters::{COLUMNS, DeadLetter, DeadLetterSelection, MATCHES_FILTER, from_row};
use super::dismiss::BLOCKS_LANE;
use super::outdated::tags::HigherTags;
use super::outdated::{Original, Topic};
use super::replay::{Replayed, SubjectOf};
use crate::store::column;

/// Dead letters read per query.
const BATCH: i64 = 50;

/// The counts that a replay job would report if nothing else changed while it ran.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayPreview {
    /// Dead letters that would be queued.
    pub replayable: i64,
    /// Dead letters that would be skipped, by [`Replayed::skip_word`].
    pub skipped: BTreeMap<String, i64>,
}

/// Checks every matching dead letter as a replay job would, and in the same order. The filter's `state` and `limit` are
/// ignored. See [`ReplaySettings`](super::ReplaySettings) for `subject_of`.
pub async fn preview_replay(
    database: &Database,
    selection: &DeadLetterSelection,
    subject_of: Option<SubjectOf>,
) -> Result<ReplayPreview, DatabaseError> {
    // `state = 'dead'` repeats the filter as a constant, which the partial index `outbox_dlq_in_order` needs.
    statement!(
        READ_NEXT_LETTERS = LETTER_FACTS,
        COLUMNS,
        BLOCKS_LANE,
        CONDITION = "
            state = 'dead' AND {MATCHES_FILTER}
            AND (event_created_at, lane_id, seq, delivery_id) > ($8, $9, $10, $11)
            ORDER BY event_created_at, lane_id, seq, delivery_id LIMIT {BATCH}",
        MATCHES_FILTER,
        BATCH
    );
    let selection = selection.unresolved();
    let mut preview = ReplayPreview::default();
    let mut simulation = Simulation { subject_of, higher_tags: None, queued: HashMap::new() };
    let mut event_at = Timestamp::UNIX_EPOCH;
    let mut lane_id = 0_i64;
    let mut seq = 0_i64;
    let mut id = Uuid::nil();
    loop {
        let session = database.session().await?;
        let cursor: Params<'_> = &[&event_at, &lane_id, &seq, &id];
        let rows = session.fetch_all(&READ_NEXT_LETTERS, &[&selection.params()[..], cursor].concat()).await?;
        if rows.is_empty() {
            return Ok(preview);
        }
        if subject_of.is_some() {
            let events = column(&rows, |row| (row.get::<_, Uuid>("endpoint_id"), row.get::<_, Uuid>("event_id")));
            simulation.higher_tags = Some(HigherTags::read(&session, &events).await?);
        }
        for row in &rows {
            let letter = from_row(row)?;
            if letter.event_created_at != event_at {
                simulation.queued.clear();
            }
            event_at = letter.event_created_at;
            lane_id = letter.lane_id;
            seq = letter.seq;
            id = letter.delivery_id;
            match simulation.refusal(&session, letter, row).await?.and_then(|refusal| refusal.skip_word()) {
                Some(reason) => *preview.skipped.entry(reason.to_owned()).or_default() += 1,
                None => preview.replayable += 1,
            }
        }
    }
}

/// Returns the reason why a dead or dismissed letter could not be replayed now, if there is one.
pub async fn replay_refusal(
    database: &Database,
    delivery_id: Uuid,
    subject_of: Option<SubjectOf>,
) -> Result<Option<Replayed>, DatabaseError> {
    let session = database.session().await?;
    statement!(FIND_LETTER = LETTER_FACTS, COLUMNS, BLOCKS_LANE, CONDITION = "delivery_id = $1");
    let Some(row) = session.fetch_optional(&FIND_LETTER, &[&delivery_id]).await? else {
        return Ok(Some(Replayed::Unknown));
    };
    Simulation { subject_of, higher_tags: None, queued: HashMap::new() }.refusal(&session, from_row(&row)?, &row).await
}

/// A query for the dead letters `q` that satisfy `{CONDITION}`, with the facts that a [`Simulation`] needs.
const LETTER_FACTS: &str = "
    SELECT {COLUMNS}, {BLOCKS_LANE} AS blocks_lane,
           NOT EXISTS (SELECT FROM endpoints AS p
                        WHERE p.endpoint_id = q.endpoint_id AND p.state <> 'removed') AS is_removed
      FROM outbox_dlq AS q WHERE {CONDITION}";

struct Simulation {
    subject_of: Option<SubjectOf>,
    /// Those of the current batch.
    higher_tags: Option<Arc<HigherTags>>,
    /// The event position and id of the last replay, by endpoint, ordering key and subject. Among events with one
    /// timestamp a job can reach the newer first, and its replay then outdates the older.
    queued: HashMap<(Uuid, String, String), (i32, Uuid)>,
}

impl Simulation {
    async fn refusal(
        &mut self,
        client: &impl Sql,
        letter: DeadLetter,
        row: &Row,
    ) -> Result<Option<Replayed>, DatabaseError> {
        if letter.body_bytes.is_none() {
            return Ok(Some(Replayed::BodyMissing));
        }
        if row.try_get("is_removed")? {
            return Ok(Some(Replayed::EndpointRemoved));
        }
        let Some(subject_of) = self.subject_of else { return Ok(None) };
        let Some(mut topic) = Topic::read(client, Original::from(&letter), subject_of).await? else {
            return Ok(None);
        };
        topic.higher_tags.clone_from(&self.higher_tags);
        let key = (letter.endpoint_id, letter.ordering_key, topic.subject.clone());
        let refusal = if row.try_get::<_, bool>("blocks_lane")? && topic.is_ordered() {
            topic.outdated_at_head_by(client).await?
        } else if let Some(&(_, by)) = self.queued.get(&key).filter(|(position, _)| *position > topic.position) {
            Some(Replayed::Outdated { by, published: false, subject: topic.subject })
        } else {
            topic.outdated_by(client, 0).await?
        };
        if refusal.is_some() {
            return Ok(refusal);
        }
        self.queued.insert(key, (topic.position, letter.delivery_id));
        Ok(None)
    }
}
