//! Predicts the outcome of a replay without locking or changing anything.

use std::collections::{BTreeMap, HashMap};

use jiff::Timestamp;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, admission, statement};
use uuid::Uuid;

use super::dead_letters::{DeadLetterSelection, MATCHES_FILTER};
use super::outdated::OutdatedCheck;
use super::replay::{BATCH_MAX, Letter, Replayed, SubjectOf, read_letters, refusals};
use crate::store::column;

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
        LIST_NEXT_LETTERS = "
        SELECT event_created_at, lane_id, seq, delivery_id FROM outbox_dlq
         WHERE state = 'dead' AND {MATCHES_FILTER} AND (event_created_at, lane_id, seq, delivery_id) > ($8, $9, $10, $11)
         ORDER BY event_created_at, lane_id, seq, delivery_id LIMIT {BATCH_MAX}",
        MATCHES_FILTER,
        BATCH_MAX
    );
    let selection = selection.unresolved();
    let mut preview = ReplayPreview::default();
    let mut check = subject_of.map(OutdatedCheck::new);
    let mut after = (Timestamp::UNIX_EPOCH, 0_i64, 0_i64, Uuid::nil());
    loop {
        let session = database.session().await?;
        let cursor: Params<'_> = &[&after.0, &after.1, &after.2, &after.3];
        let params = [&selection.params()[..], cursor].concat();
        let rows = admission::transient(session.fetch_all(&LIST_NEXT_LETTERS, &params)).await?;
        let Some(last) = rows.last() else { return Ok(preview) };
        after = (last.try_get(0)?, last.try_get(1)?, last.try_get(2)?, last.try_get(3)?);

        let mut remaining = column(&rows, |row| row.get("delivery_id"));
        while !remaining.is_empty() {
            let predicted = admission::transient(predict(&session, &mut remaining, check.as_mut())).await?;
            for (_, refusal) in predicted {
                match refusal.and_then(|refusal| refusal.skip_word()) {
                    Some(reason) => *preview.skipped.entry(reason.to_owned()).or_default() += 1,
                    None => preview.replayable += 1,
                }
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
    let mut check = subject_of.map(OutdatedCheck::new);
    let mut predicted = predict(&database.session().await?, &mut vec![delivery_id], check.as_mut()).await?;
    Ok(predicted.pop().map_or(Some(Replayed::Unknown), |(_, refusal)| refusal))
}

/// Like [`replay_refusal`], for several letters. Omits those that could be replayed, and unknown ones.
pub async fn replay_refusals(
    database: &Database,
    mut delivery_ids: Vec<Uuid>,
    subject_of: SubjectOf,
) -> Result<HashMap<Uuid, Replayed>, DatabaseError> {
    let session = database.session().await?;
    let mut check = OutdatedCheck::new(subject_of);
    let mut refusals = HashMap::new();
    while !delivery_ids.is_empty() {
        let predicted = admission::transient(predict(&session, &mut delivery_ids, Some(&mut check))).await?;
        refusals.extend(predicted.into_iter().filter_map(|(id, refusal)| Some((id, refusal?))));
    }
    Ok(refusals)
}

/// Takes the first of the `remaining` dead letters, and returns the id of each that exists, with its refusal.
async fn predict(
    client: &impl Sql,
    remaining: &mut Vec<Uuid>,
    mut check: Option<&mut OutdatedCheck>,
) -> Result<Vec<(Uuid, Option<Replayed>)>, DatabaseError> {
    let mut letters = read_letters(client, remaining).await?;
    let covered = match &mut check {
        Some(check) => check.read(client, &column(&letters, |letter| letter.original.clone())).await?,
        None => letters.len(),
    };
    *remaining = column(&letters.split_off(covered), Letter::id);

    let mut refusals = refusals(client, &letters, check).await?;
    Ok(column(&letters, Letter::id).into_iter().map(|id| (id, refusals.remove(&id))).collect())
}
