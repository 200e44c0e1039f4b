//! Marks outdated dead letters, which then cause no alert, and clears a mark that no longer holds.
//!
//! A tag that only a higher version outdates gets no mark, because nothing has built it.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Statement, statement};

use super::rule::{Counted, OutdatedRule, SubjectKind};
use super::{Original, OutdatedCheck, Placement};
use crate::store::column;
use crate::store::operate::SubjectOf;
use crate::store::operate::dismiss::BLOCKS_LANE;
use crate::store::operate::replay::read_letters;

/// The newest dead letters of an endpoint that are checked. An endpoint with more that are not outdated keeps its alert
/// anyway.
const LETTERS_CHECKED_MAX: i64 = 1_000;
/// The newest events of a ref or pull request that its dead letters are compared with.
const EVENTS_EXAMINED_MAX: &str = "100";

/// Sets `is_outdated` in the dead letters that a replay would refuse, unless the newer event is only pending, and clears
/// it if that event turns out to need no build. It needs a surehook server's tables, and leaves the rest of a large
/// number to the next calls.
pub async fn mark_outdated_letters(client: &impl Sql, subject_of: SubjectOf) -> Result<(), DatabaseError> {
    statement!(HAS_DEAD_LETTERS = "SELECT EXISTS (SELECT FROM outbox_dlq WHERE state = 'dead')");
    if !client.fetch_one(&HAS_DEAD_LETTERS, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(());
    }
    let rule = OutdatedRule::read(client).await?;
    if rule.covers(SubjectKind::Ref) {
        set_marks(client, &find_candidates(rule), true, subject_of).await?;
    }
    if rule.covers(SubjectKind::Ref) && rule.has_builds {
        set_marks(client, &find_stale_marks(rule), false, subject_of).await?;
    }
    Ok(())
}

/// Gives `is_outdated` this value in those of the candidates for which a replay's own check agrees.
async fn set_marks(
    client: &impl Sql,
    find: &Statement,
    is_outdated: bool,
    subject_of: SubjectOf,
) -> Result<(), DatabaseError> {
    let candidates = client.fetch_all(find, &[&LETTERS_CHECKED_MAX]).await?;
    if candidates.is_empty() {
        return Ok(());
    }
    let letters = read_letters(client, &column(&candidates, |row| row.get(0))).await?;
    let mut originals = column(&letters, |letter| Original { placement: Placement::Last, ..letter.original.clone() });
    let mut check = OutdatedCheck::new(subject_of);
    let covered = check.read(client, &originals).await?;
    originals.truncate(covered);
    let replaced = check.find_replaced(client, &originals).await?;

    let mut confirmed = column(&originals, |original| original.delivery_id);
    confirmed.retain(|id| check.has_subject(*id) && replaced.contains_key(id) == is_outdated);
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
        OUTDATED_AMONG = rule.outdated_letters(Counted::Ended, EVENTS_EXAMINED_MAX);
    shapes = OutdatedRule::SHAPES.into_iter().filter(|rule| rule.has_builds).map(find_stale_marks);
}

statement! {
    fn find_candidates(rule: OutdatedRule) = include_str!("sql/marking_candidates.sql"),
        BLOCKS_LANE,
        OUTDATED_AMONG = rule.outdated_letters(Counted::Ended, EVENTS_EXAMINED_MAX);
    shapes = OutdatedRule::SHAPES.map(find_candidates);
}
