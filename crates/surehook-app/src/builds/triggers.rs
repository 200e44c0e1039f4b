//! Applies the triggers of a repository's workflows to an update, where Actions have built that repository.

use std::path::Path;

use surehook_capture::repository::workflows;
use surehook_core::model::builds::actions::{ActionsHistory, ActionsOutlook, JudgedFiles};
use surehook_core::model::builds::record::BuildRecord;
use surehook_core::model::builds::triggers::{ActionsDialect, TriggerInput};
use surehook_core::model::builds::{LabeledFacts, Report, Update};
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::heads::read_repository;
use super::sql::expected::ExpectedBuild;
use super::sql::{pull_request_changes, records};

/// What the triggers mean for an overdue build. For a pull request, it also stores which workflows to await.
pub(super) async fn examine_overdue(
    database: &Database,
    build: &ExpectedBuild,
    labeled: &LabeledFacts,
) -> Result<ActionsOutlook, DatabaseError> {
    let Some(history) = read_history(database, build, labeled).await? else { return Ok(ActionsOutlook::OtherCi) };
    let push = &build.push;
    let update = labeled.facts.update(push);
    let judged =
        judge(database, push.repository_id, &history, update.trigger_input(labeled.built_inner_head(push))).await?;

    if let Some(judged) = judged.as_ref().filter(|_| push.is_pull_request()) {
        let excluded = history.excluded(judged);
        if excluded != update.excluded_workflows {
            pull_request_changes::save_excluded_workflows(&database.session().await?, push.event_id, &excluded).await?;
        }
    }
    Ok(history.outlook(judged.as_ref()))
}

/// `None` unless the endpoint leaves the choice of contexts to surehook, and the forge's Actions have run.
pub(super) async fn read_history(
    database: &Database,
    build: &ExpectedBuild,
    labeled: &LabeledFacts,
) -> Result<Option<ActionsHistory>, DatabaseError> {
    if !labeled.policy.chooses_contexts() || !build.is_on_forge {
        return Ok(None);
    }
    let record = records::find(&database.session().await?, build.endpoint_id, build.push.repository_id).await?;
    Ok(history_in(&record.for_glob(labeled.policy.context()), labeled, &labeled.facts.update(&build.push)))
}

/// Whether the only usual CI is the Actions of Gitea, which build a pull request's head whatever its conflicts.
pub(super) async fn builds_despite_conflict(
    database: &Database,
    build: &ExpectedBuild,
    labeled: &LabeledFacts,
) -> Result<bool, DatabaseError> {
    let history = read_history(database, build, labeled).await?;
    Ok(history.is_some_and(|history| history.is_only_ci() && history.dialect == ActionsDialect::Gitea))
}

pub(super) fn history_in(record: &BuildRecord, labeled: &LabeledFacts, update: &Update) -> Option<ActionsHistory> {
    record.actions_history(&update.class, statuses_of(labeled, update))
}

pub(super) fn statuses_of<'a>(labeled: &'a LabeledFacts, update: &Update) -> &'a [Report] {
    labeled.facts.statuses.get(&update.target.commit_sha).map_or(&[], Vec::as_slice)
}

/// `None` without an input, or if this server cannot read the workflows.
pub(super) async fn judge(
    database: &Database,
    repository_id: Uuid,
    history: &ActionsHistory,
    input: Option<TriggerInput>,
) -> Result<Option<JudgedFiles>, DatabaseError> {
    let Some(input) = input else { return Ok(None) };
    let (dialect, earlier) = (history.dialect, history.last_commits());
    let read = move |git_dir: &Path, id| workflows::judge(git_dir, id, dialect, &input, &earlier);
    read_repository(database, repository_id, read).await
}
