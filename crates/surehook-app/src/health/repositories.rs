//! Finds the problems of repositories: those of their pushes, and those of their webhooks and builds at any endpoint.

use std::collections::{BTreeSet, HashMap};

use surehook_core::model::alerts::Alert;
use surehook_core::model::alerts::problem::{Kind, Problem, subject_id};
use surehook_core::model::forges::remote::RemoteProblem;
use surehook_core::model::forges::schedule::Work;
use surehook_store::repositories::{Repository, RepositoryState};
use uuid::Uuid;

use super::sql::aggregate_backlogs::aggregate_backlogs;
use super::sql::{self, RepositorySource};
use super::{Assessment, HealthState, alert_problem, builds_problem, missing_builds};
use crate::{App, AppError, time};

/// The subject of the one alert about all overdue polls.
const POLLS_SUBJECT: &str = "remotes";

/// Assesses these repositories, in the same order. The number of queries does not depend on theirs.
pub(crate) async fn of_repositories(app: &App, repositories: &[Repository]) -> Result<Vec<Assessment>, AppError> {
    let ids = Vec::from_iter(repositories.iter().map(|repository| repository.repository_id));
    let aggregate_ids = Vec::from_iter(ids.iter().map(Uuid::to_string));
    let now = time::now(app).await?;
    let mut problems = HashMap::<Uuid, Vec<Problem>>::new();
    let mut blocked = BTreeSet::new();
    for (aggregate_id, facts) in aggregate_backlogs(&app.database, &aggregate_ids).await? {
        let id = subject_id(&aggregate_id).unwrap_or_default();
        problems.entry(id).or_default().extend(facts.listed_problems(now));
        if facts.lanes_blocked > 0 {
            blocked.insert(id);
        }
    }
    for (missing, endpoint) in missing_builds(&app.database, &ids).await? {
        problems.entry(missing.repository_id).or_default().push(builds_problem(&endpoint, missing.builds));
    }
    let session = app.database.session().await?;
    let sources = sql::repository_sources(&session, &ids).await?;
    let mut subjects = aggregate_ids;
    subjects.extend(
        BTreeSet::from_iter(sources.iter().flat_map(|source| &source.depends_on)).iter().map(ToString::to_string),
    );
    subjects.push(POLLS_SUBJECT.to_owned());
    let alerts = sql::open_alerts(&session, &subjects).await?;
    let mut paused = BTreeSet::new();
    for source in &sources {
        problems.entry(source.repository_id).or_default().extend(source_problems(source, &alerts));
        paused.extend((source.is_paused && !source.is_hidden).then_some(source.repository_id));
    }
    let assess = |repository: &Repository| {
        let id = repository.repository_id;
        let otherwise = match repository.state {
            RepositoryState::Deleting | RepositoryState::Deleted | RepositoryState::Detached => HealthState::Removed,
            _ if paused.contains(&id) => HealthState::Paused,
            RepositoryState::Held => HealthState::Blocked,
            _ if blocked.contains(&id) => HealthState::Blocked,
            RepositoryState::Unavailable => HealthState::Failing,
            _ if repository.last_sequence == 0 => HealthState::New,
            RepositoryState::Creating | RepositoryState::Active => HealthState::Healthy,
        };
        Assessment::of(otherwise, problems.remove(&id).unwrap_or_default())
    };
    Ok(repositories.iter().map(assess).collect())
}

/// The problems that keep pushes from being captured.
fn source_problems(source: &RepositorySource, alerts: &[Alert]) -> Vec<Problem> {
    let id = source.repository_id;
    let mut problems = Vec::from_iter(alerts.iter().filter(|alert| affects(alert, source)).filter_map(alert_problem));
    let stored_class = source.poll_problem.as_deref().filter(|_| !source.is_paused);
    let failed_poll = RemoteProblem::ALL.into_iter().find(|class| Some(class.as_str()) == stored_class);
    if let Some(kind) = failed_poll.and_then(|class| Kind::parse(class.alert_kind()))
        && problems.iter().all(|problem| problem.kind != kind)
    {
        problems.push(Problem { is_tentative: true, ..Problem::new(kind, id, "", "the last poll failed") });
    }
    if source.is_hidden {
        problems.push(Problem::new(Kind::ForgeIncomplete, id, "", "the forge's token no longer sees the repository"));
    }
    problems
}

/// Whether an alert is about the repository, or about something without which none of its pushes arrives.
fn affects(alert: &Alert, source: &RepositorySource) -> bool {
    if subject_id(&alert.subject) == Some(source.repository_id) {
        return true;
    }
    // A suffix marks a lesser problem, such as a token that will expire.
    let is_dependency = alert.subject.parse::<Uuid>().is_ok_and(|id| source.depends_on.contains(&id));
    if !is_dependency && alert.subject != POLLS_SUBJECT {
        return false;
    }
    match Kind::parse(&alert.kind) {
        Some(Kind::PollsOverdue) => !source.is_paused && Work::Poll.is_overdue(source.poll_lag_s),
        Some(Kind::ForgeRejected) => !source.is_paused,
        kind => kind.is_some_and(Kind::covers_other_subjects),
    }
}
