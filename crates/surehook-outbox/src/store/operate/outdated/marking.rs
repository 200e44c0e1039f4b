//! Marks outdated dead letters, which then cause no alert, and clears a mark that no longer holds.
//!
//! A tag that only a higher version outdates gets no mark, because nothing has built it.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::Row;

use super::rule::{COUNTED_DELIVERY, Counted, OutdatedRule, SubjectKind};
use super::{Original, Topic};
use crate::store::operate::SubjectOf;
use crate::store::operate::dismiss::BLOCKS_LANE;

/// The newest dead letters of an endpoint that are checked. An endpoint with more that are not outdated keeps its alert
/// anyway.
const LETTERS_CHECKED_MAX: i64 = 1_000;
/// The newest events of a ref or pull request that each dead letter is compared with.
const EVENTS_EXAMINED_MAX: u32 = 100;

/// Sets `is_outdated` in the dead letters that a replay would refuse, unless the newer event is only pending, and clears
/// it if that event turns out to need no build. It needs a surehook server's tables, and leaves the rest of a large
/// number to the next calls.
pub async fn mark_outdated_letters(client: &impl Sql, subject_of: SubjectOf) -> Result<(), DatabaseError> {
    statement!(HAS_DEAD_LETTERS = "SELECT EXISTS (SELECT FROM outbox_dlq WHERE state = 'dead')");
    if !client.fetch_one(&HAS_DEAD_LETTERS, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(());
    }
    let rule = OutdatedRule::read(client).await?;

    for kind in rule.covered_kinds() {
        let candidates = client.fetch_all(&find_candidates(rule, kind), &[&LETTERS_CHECKED_MAX]).await?;
        set_marks(client, &candidates, true, subject_of).await?;
    }

    if rule.has_builds && rule.covers(SubjectKind::Ref) {
        let candidates = client.fetch_all(&find_stale_marks(rule), &[&LETTERS_CHECKED_MAX]).await?;
        set_marks(client, &candidates, false, subject_of).await?;
    }
    Ok(())
}

/// Gives `is_outdated` this value in those of the candidates for which a replay's own check agrees.
async fn set_marks(
    client: &impl Sql,
    candidates: &[Row],
    is_outdated: bool,
    subject_of: SubjectOf,
) -> Result<(), DatabaseError> {
    let mut confirmed = Vec::new();
    for row in candidates {
        let letter = read_row!(row => Original { delivery_id, endpoint_id, ordering_key, event_id, event_created_at });
        if let Some(topic) = Topic::read(client, letter, subject_of).await?
            && topic.replaced_by(client, 0).await?.is_some() == is_outdated
        {
            confirmed.push(topic.letter.delivery_id);
        }
    }
    if confirmed.is_empty() {
        return Ok(());
    }

    statement!(
        SET_MARKS = "
        UPDATE outbox_dlq SET is_outdated = $2 WHERE delivery_id = ANY (ARRAY(
            SELECT delivery_id FROM outbox_dlq WHERE delivery_id = ANY ($1) FOR UPDATE SKIP LOCKED))"
    );
    client.run(&SET_MARKS, &[&confirmed, &is_outdated]).await.map(drop)
}

statement! {
    fn find_stale_marks(rule: OutdatedRule) = include_str!("sql/marking_stale.sql"),
        OUTDATING_PUSHES = SubjectKind::Ref.outdating_deliveries(),
        OUTDATING_CHANGES = SubjectKind::PullRequest.outdating_deliveries(),
        EXAMINED_MAX = EVENTS_EXAMINED_MAX,
        LIMIT = 1,
        COUNTED_DELIVERY,
        COUNTS_PENDING = Counted::Ended.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = OutdatedRule::SHAPES.into_iter().filter(|rule| rule.has_builds).map(find_stale_marks);
}

statement! {
    fn find_candidates(rule: OutdatedRule, kind: SubjectKind) = include_str!("sql/marking_candidates.sql"),
        BLOCKS_LANE,
        OUTDATING_DELIVERIES = kind.outdating_deliveries(),
        EXAMINED_MAX = EVENTS_EXAMINED_MAX,
        LIMIT = 1,
        COUNTED_DELIVERY,
        COUNTS_PENDING = Counted::Ended.counts_pending(),
        NEEDS_NO_BUILD = rule.needs_no_build();
    shapes = OutdatedRule::SHAPES
        .into_iter()
        .flat_map(|rule| rule.covered_kinds().into_iter().map(move |kind| find_candidates(rule, kind)));
}
