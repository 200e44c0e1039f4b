//! Gathers the facts about refs that were pushed to one commit together, and so compete for its builds.

use std::collections::{BTreeSet, HashMap};

use surehook_core::model::builds::{BuildFacts, PUSHED_TOGETHER_WITHIN, SharedPush, Sighting, SightingKind, Update};
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, read_row, statement};
use surehook_store::forges::remotes::poll_periods;
use uuid::Uuid;

use super::events::{self, IS_PUSH_TO_ASKED_REF};

/// The most other pushes of a commit that are considered. Further refs can then share a build.
const RIVALS_MAX: usize = 10;
/// The builds of a ref that show how it is usually built.
const HISTORY_MAX: u32 = 20;
/// The most later pushes with rivals that are read, besides the newest.
const LATER_MAX: usize = 3;

/// Keeps the updates in question, which are `own_ids`, and the later ones that can cover them. It removes a later update
/// whose rivals are not read, because its statuses may be theirs. The updates are in their order.
pub(super) fn limit_rivalries<'a>(
    mut updates: Vec<&'a Update>,
    own_ids: &BTreeSet<Uuid>,
    facts: &BuildFacts,
) -> Vec<&'a Update> {
    let with_rivals = updates.iter().filter(|update| !rivals(update, facts).is_empty());
    let mut later = Vec::from_iter(with_rivals.map(|update| update.target.event_id).filter(|id| !own_ids.contains(id)));
    later.pop();
    let unread = BTreeSet::from_iter(later.into_iter().skip(LATER_MAX));
    updates.retain(|update| !unread.contains(&update.target.event_id));
    updates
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

/// By the event of each of these updates of one repository that has rivals: it and its rivals.
pub(super) async fn read(
    database: &Database,
    updates: impl Iterator<Item = &Update>,
    facts: &BuildFacts,
) -> Result<HashMap<Uuid, Vec<SharedPush>>, DatabaseError> {
    let mut rivalries = Vec::from_iter(updates.map(|update| (&update.target, rivals(update, facts))));
    rivalries.retain(|(_, event_ids)| !event_ids.is_empty());
    for (push, event_ids) in &mut rivalries {
        event_ids.push(push.event_id);
    }
    let Some((first, _)) = rivalries.first() else { return Ok(HashMap::new()) };

    let event_ids = BTreeSet::from_iter(rivalries.iter().flat_map(|(_, event_ids)| event_ids).copied());
    let mut updates = events::updates(database, &Vec::from_iter(event_ids)).await?;
    poll_periods::set_earliest_times(database, first.repository_id, &mut updates).await?;
    let pushes = with_histories(database, &updates).await?;

    let among = |event_ids: &[Uuid]| {
        Vec::from_iter(pushes.iter().filter(|push| event_ids.contains(&push.update.target.event_id)).cloned())
    };
    Ok(rivalries.iter().map(|(push, event_ids)| (push.event_id, among(event_ids))).collect())
}

async fn with_histories(database: &Database, updates: &[Update]) -> Result<Vec<SharedPush>, DatabaseError> {
    statement!(READ_REF_HISTORIES = include_str!("shared_pushes_history.sql"), HISTORY_MAX, IS_PUSH_TO_ASKED_REF);
    let targets = Vec::from_iter(updates.iter().map(|update| &update.target));
    let event_ids = Vec::from_iter(targets.iter().map(|push| push.event_id));
    let previous_heads = Vec::from_iter(updates.iter().map(|update| &update.previous_head));
    let (kinds, families): (Vec<_>, Vec<_>) = updates.iter().map(|update| update.class.to_stored()).unzip();
    let params: Params<'_> = &[&event_ids, &previous_heads, &kinds, &families];

    let mut pushes = Vec::new();
    for (index, row) in events::fetch_for_refs(database, &READ_REF_HISTORIES, &targets, params).await? {
        let contexts: Vec<String> = row.try_get("contexts")?;
        let usual_contexts = contexts.iter().map(|context| context.to_lowercase()).collect();
        pushes.push(read_row!(row => SharedPush {
            expected_by, replaced_at, built_alone_by, constant_contexts, precedent_contexts;
            update: updates[index].clone(), usual_contexts
        }));
    }
    Ok(pushes)
}
