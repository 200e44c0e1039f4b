//! Gathers the facts about refs that were pushed to one commit together, and so compete for its builds.

use std::collections::BTreeSet;

use surehook_core::model::builds::{
    BuildFacts, BuildTarget, PUSHED_TOGETHER_WITHIN, SharedPush, Sighting, SightingKind, Update,
};
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, read_row, statement};
use surehook_store::forges::remotes::poll_periods;
use uuid::Uuid;

use super::events::{self, IS_PUSH_TO_REF};

/// The most other pushes of a commit that are considered. Further refs can then share a build.
const RIVALS_MAX: usize = 10;
/// The builds of a ref that show how it is usually built.
const HISTORY_MAX: u32 = 20;
/// The most later pushes with rivals that are read, besides the newest. Each costs several queries.
const LATER_MAX: usize = 3;

/// Adds the rivals of the updates in question, which are `own_ids`, and of the later ones that can cover them.
/// Removes a later update whose rivals are not read, because its statuses may be theirs.
pub(super) async fn add(
    database: &Database,
    updates: &mut Vec<Update>,
    own_ids: &BTreeSet<Uuid>,
    facts: &mut BuildFacts,
) -> Result<(), DatabaseError> {
    updates.sort_by_key(|update| update.target.order());
    let with_rivals = updates.iter().filter(|update| !rivals(update, facts).is_empty());
    let mut later = Vec::from_iter(with_rivals.map(|update| update.target.event_id).filter(|id| !own_ids.contains(id)));
    later.pop();
    let unread = BTreeSet::from_iter(later.into_iter().skip(LATER_MAX));
    updates.retain(|update| !unread.contains(&update.target.event_id));
    for update in updates.iter() {
        let pushes = read(database, &update.target, rivals(update, facts)).await?;
        facts.shared.insert(update.target.event_id, pushes);
    }
    Ok(())
}

/// The events of the other pushes of an update's commit that can have got its build.
fn rivals(update: &Update, facts: &BuildFacts) -> Vec<Uuid> {
    let push = &update.target;
    if push.is_pull_request() {
        return Vec::new();
    }
    let is_rival = |other: &&Sighting| {
        let SightingKind::Pushed { ref_name } = &other.kind else { return false };
        let is_expected_together =
            !other.expected_by.is_empty() && other.at.duration_since(push.pushed_at).abs() <= PUSHED_TOGETHER_WITHIN;
        let follows_special_branch = update.class.is_special_branch() && other.at >= push.pushed_at;
        *ref_name != push.ref_name && (is_expected_together || follows_special_branch)
    };
    let sightings = facts.sightings.get(&push.commit_sha).into_iter().flatten();
    sightings.filter(is_rival).take(RIVALS_MAX).map(|other| other.event_id).collect()
}

/// The push and its rivals, which have these events. Empty if it has no rival.
async fn read(
    database: &Database,
    push: &BuildTarget,
    mut event_ids: Vec<Uuid>,
) -> Result<Vec<SharedPush>, DatabaseError> {
    if event_ids.is_empty() {
        return Ok(Vec::new());
    }
    event_ids.push(push.event_id);
    let mut updates = events::updates(database, &event_ids).await?;
    poll_periods::set_earliest_times(database, push.repository_id, &mut updates).await?;
    let mut pushes = Vec::new();
    for update in updates {
        pushes.extend(with_history(database, update).await?);
    }
    Ok(pushes)
}

async fn with_history(database: &Database, update: Update) -> Result<Option<SharedPush>, DatabaseError> {
    statement!(READ_REF_HISTORY = include_str!("shared_pushes_history.sql"), HISTORY_MAX, IS_PUSH_TO_REF);
    let BuildTarget { repository_id, pushed_at, ref_name, event_id, .. } = &update.target;
    let name = ref_name.as_bytes();
    let (kind, family) = update.class.to_stored();
    let params: Params<'_> = &[repository_id, pushed_at, &name, event_id, &update.previous_head, &kind, &family];
    let Some(row) = fetch_planned(Plan::Indexed, database, &READ_REF_HISTORY, params).await?.pop() else {
        return Ok(None);
    };
    let contexts: Vec<String> = row.try_get("contexts")?;
    let usual_contexts = contexts.iter().map(|context| context.to_lowercase()).collect();
    Ok(Some(read_row!(row => SharedPush {
        expected_by, replaced_at, built_alone_by, constant_contexts, precedent_contexts; update, usual_contexts
    })))
}
