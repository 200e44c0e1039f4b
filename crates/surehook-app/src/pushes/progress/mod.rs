//! Answers "where is my build?": for a push, one line per endpoint that it concerns.
//!
//! Repository tokens can read this, so it quotes no URL of an endpoint, and errors and responses only for administrators.

mod line;
mod outcome;
mod sent;

use std::collections::{HashMap, HashSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_capture::routing;
use surehook_core::model::pushes::result::EndpointResult;
pub use surehook_core::model::pushes::result::{ProgressResult, PushResult};
use surehook_outbox::store::operate::events::find_event;
use surehook_outbox::store::operate::history::{self, EventSelection};
use surehook_outbox::store::operate::{Delivery, Event};
use surehook_store::pushes::audience;
use surehook_store::pushes::search::{self, PushFilter};
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::line::{EndpointProgress, ProgressState, STATUS_WAIT};
pub use self::outcome::PushOutcome;
pub(crate) use self::sent::inspect_lines;
use super::labels::{PushSummary, Pushes, parse_commit};
use crate::builds::sql::{expected, pull_request_changes};
use crate::builds::{self, ExtraRead, Recipients, builds_of, missing_build_notes};
use crate::diagnosis::brief;
use crate::lookup::filters;
use crate::{App, AppError, time};

/// The most items of a page that get an outcome, which takes several queries to read.
pub(crate) const OUTCOMES_MAX: usize = 100;
/// The newest pushes of a commit that are considered.
pub(super) const PUSHES_MAX: i64 = 50;
/// The most pushes and pull requests whose statuses one call reads from their forges.
const REFRESHED_MAX: usize = 3;

/// Narrows the pushes of a commit.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct CommitQuery {
    /// A repository name.
    pub repository: Option<String>,
    /// A branch, a tag or a full ref name.
    #[serde(rename = "ref")]
    pub ref_name: Option<String>,
}

/// The webhooks and builds of a commit.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CommitProgress {
    /// The commit, as it was given.
    pub commit: String,
    /// `success` only if a build has passed. If no endpoint expects one, it is `pending` for five minutes after a delivery.
    pub result: ProgressResult,
    /// Unless `result` is `success`, the reason and any remedy, for people.
    pub explanation: Option<String>,
    /// The result of the webhooks alone.
    pub delivery_result: ProgressResult,
    /// The result at the endpoints that send `latest` or `if-passed`, which the other results ignore. It is `success` once
    /// each has accepted the commit's push or does not need it, and `failure` if one holds it or has a newer update.
    pub deploy_result: ProgressResult,
    /// For each ref, the latest push that contains the commit, and the pull requests whose head it is or was. Newest first,
    /// and empty if it has not been pushed.
    pub pushes: Vec<PushProgress>,
    /// The commit's statuses could not be read from its forge, so the builds are shown as they were last stored.
    pub statuses_may_be_outdated: bool,
    /// It has no recorded push, because a ref already had it when the repository was connected to surehook.
    pub predates_connection: bool,
    /// The database's time when this was read.
    pub as_of: Timestamp,
}

/// The webhooks and builds of one push to one ref, or of one head of a pull request.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct PushProgress {
    pub event_id: Uuid,
    pub repository: String,
    pub pushed_at: Timestamp,
    #[serde(flatten)]
    pub push: PushSummary,
    pub outcome: Option<PushOutcome>,
    /// The endpoints that subscribe to the repository's pushes.
    pub endpoints: Vec<EndpointProgress>,
}

/// For a repository of a forge connection, it first reads the commit's statuses from the forge.
pub async fn of_commit(app: &App, commit: &str, query: CommitQuery) -> Result<CommitProgress, AppError> {
    let commit = parse_commit(commit)?;
    let aggregate_ids = filters::aggregate_ids(app, query.repository, None).await?;
    let mut found = pull_requests_of(app, &commit, aggregate_ids.as_deref(), query.ref_name.as_deref()).await?;
    found.extend(pushes_of(app, &commit, aggregate_ids.clone(), query.ref_name.clone()).await?);
    let repository_ids = aggregate_ids.map(|ids| Vec::from_iter(ids.iter().filter_map(|id| id.parse::<Uuid>().ok())));
    let predates_connection = found.is_empty()
        && search::is_initial_head(&app.database, &commit, repository_ids.as_deref(), query.ref_name.as_deref())
            .await?;
    found.sort_by_key(|(event, _)| std::cmp::Reverse(event.created_at));

    let mut pushes = describe(app, &found).await?;
    let is_pending = overall_result(&pushes).0 == ProgressResult::Pending;
    let delivered =
        Vec::from_iter(pushes.iter().filter(|push| push.endpoints.iter().any(EndpointProgress::is_delivered)));
    let mut commits = HashSet::new();
    let mut is_refreshed = false;
    let mut statuses_may_be_outdated = false;
    for push in delivered {
        if commits.len() < REFRESHED_MAX && commits.insert((&push.repository, &push.push.commit)) {
            match Box::pin(builds::refresh(&app.database, push.event_id, is_pending)).await? {
                ExtraRead::Stored => is_refreshed = true,
                ExtraRead::Unneeded => {}
                // Each further read could wait for the same timeout.
                ExtraRead::Failed => {
                    statuses_may_be_outdated = true;
                    break;
                }
            }
        }
    }
    if is_refreshed {
        pushes = describe(app, &found).await?;
    }
    let as_of = time::now(app).await?;
    let (result, explanation) = overall_result(&pushes);
    let deliveries = pushes.iter().flat_map(|push| &push.endpoints).map(EndpointProgress::delivery_result);
    let delivery_result = deliveries.max().unwrap_or(result);
    let deployments = pushes.iter().flat_map(|push| &push.endpoints).filter_map(|line| line.deployment.as_ref());
    let deploy_result = deployments.map(|deployment| deployment.state.result()).max();
    let deploy_result = deploy_result.unwrap_or(if pushes.is_empty() { result } else { ProgressResult::NotSent });
    Ok(CommitProgress {
        commit,
        result,
        explanation,
        delivery_result,
        deploy_result,
        pushes,
        statuses_may_be_outdated,
        predates_connection,
        as_of,
    })
}

/// For each ref, the latest push that contains the commit, newest first.
async fn pushes_of(
    app: &App,
    commit: &str,
    aggregate_ids: Option<Vec<String>>,
    ref_name: Option<String>,
) -> Result<Vec<(Event, PushSummary)>, AppError> {
    let filter = PushFilter { commit: Some(commit.to_owned()), ref_name, sequences: None };
    let keys = search::keys(&app.database, &filter, &EventSelection::new(aggregate_ids, PUSHES_MAX)).await?;
    let summaries = Pushes::load(app, keys.iter().map(|(_, event_id)| *event_id).collect()).await?;
    let mut events = history::events(&app.database, &keys).await?;
    // Pushes that were captured together have the same time.
    events
        .sort_by_cached_key(|event| std::cmp::Reverse((event.created_at, summaries.summary(event.event_id).sequence)));
    let mut found = Vec::new();
    let mut refs = HashSet::new();
    for event in events {
        let push = summaries.summary(event.event_id);
        if push.commit.is_some() && refs.insert((event.aggregate_id.clone(), push.ref_name.clone())) {
            found.push((event, push));
        }
    }
    Ok(found)
}

/// The pull requests that were sent to an endpoint with this commit as their head.
async fn pull_requests_of(
    app: &App,
    commit: &str,
    aggregate_ids: Option<&[String]>,
    ref_name: Option<&str>,
) -> Result<Vec<(Event, PushSummary)>, AppError> {
    let mut found = Vec::new();
    for head in pull_request_changes::of_commit(&app.database, commit, aggregate_ids, PUSHES_MAX).await? {
        if ref_name.is_none_or(|name| head.ref_name == name || head.ref_name == format!("refs/{name}"))
            && let Some(event) = find_event(&app.database, head.event_id).await?
            && event.deliveries > 0
        {
            let summary =
                PushSummary { ref_name: Some(head.ref_name), commit: Some(head.commit_sha), ..Default::default() };
            found.push((event, summary));
        }
    }
    Ok(found)
}

async fn describe(app: &App, found: &[(Event, PushSummary)]) -> Result<Vec<PushProgress>, AppError> {
    let mut pushes = Vec::new();
    for (event, push) in found {
        let endpoints = Box::pin(lines(app, event)).await?;
        pushes.push(PushProgress {
            event_id: event.event_id,
            repository: event.aggregate_name.clone(),
            pushed_at: event.created_at,
            push: push.clone(),
            outcome: Some(PushOutcome::of(&endpoints)),
            endpoints,
        });
    }
    Ok(pushes)
}

/// The result of a commit, and why that is no success.
fn overall_result(pushes: &[PushProgress]) -> (ProgressResult, Option<String>) {
    let lines = Vec::from_iter(pushes.iter().flat_map(|push| push.endpoints.iter().map(move |line| (push, line))));
    let results = Vec::from_iter(lines.iter().map(|(_, line)| outcome::result_of(line)));
    match EndpointResult::overall(&results) {
        Some((_, ProgressResult::Success)) => (ProgressResult::Success, None),
        Some((index, result)) => {
            let (push, line) = lines[index];
            (result, Some(line.explanation(&push.repository)))
        }
        None if pushes.is_empty() => (ProgressResult::NotPushed, None),
        None => (ProgressResult::NotSent, None),
    }
}

pub(crate) async fn of_event(app: &App, event_id: Uuid) -> Result<Vec<EndpointProgress>, AppError> {
    match find_event(&app.database, event_id).await? {
        Some(event) if filters::is_visible(app, &event.aggregate_id) => lines(app, &event).await,
        _ => Err(super::event_not_found(event_id)),
    }
}

/// Describes a delivery, without its build.
pub(crate) async fn of_delivery(app: &App, delivery_id: Uuid) -> Result<EndpointProgress, AppError> {
    match brief::of_deliveries(app, &[delivery_id]).await?.get(&delivery_id) {
        Some(brief) if filters::is_visible(app, &brief.facts.delivery.aggregate_id) => {
            Ok(EndpointProgress::of_delivery(brief))
        }
        _ => Err(crate::lookup::ids::delivery_not_found(delivery_id)),
    }
}

/// Describes the build that a delivery's endpoint expects of it. `None` unless it was delivered or withheld.
pub(crate) async fn build_of_delivery(app: &App, delivery: &Delivery) -> Result<Option<EndpointProgress>, AppError> {
    if expected::find(&app.database, delivery.endpoint_id, delivery.event_id).await?.is_none() {
        return Ok(None);
    }
    let mut line = of_delivery(app, delivery.delivery_id).await?;
    let recipients = Recipients::from([(delivery.event_id, vec![(delivery.endpoint_id, delivery.published_at)])]);
    let builds = Box::pin(builds_of(app, &recipients)).await?;
    let build = builds.get(&(delivery.event_id, delivery.endpoint_id));
    let Some(build) = build.filter(|_| line.can_have_build()) else { return Ok(None) };
    line.add_build(build, time::now(app).await?);
    add_notes(app, delivery.event_id, std::slice::from_mut(&mut line)).await?;
    Ok(Some(line))
}

/// Failures come first, and endpoints without a delivery last.
async fn lines(app: &App, event: &Event) -> Result<Vec<EndpointProgress>, AppError> {
    let mut endpoints = audience::endpoint_matches(&app.database.session().await?, event).await?;
    endpoints.retain(|endpoint| {
        !endpoint.deliveries.is_empty()
            || (endpoint.is_in_scope && (endpoint.is_subscribed || endpoint.recorded_reason.is_some()))
    });
    let mut sent = HashMap::new();
    inspect_lines(app, &[event.event_id], |_, lines| {
        sent.extend(lines.into_iter().map(|line| (line.endpoint_id, line)));
    })
    .await?;
    let mut absences = routing::explain::absences(&app.database, event, &endpoints).await?;
    let mut lines = Vec::new();
    for endpoint in endpoints {
        if let Some(line) = sent.remove(&endpoint.endpoint_id) {
            lines.push(line);
        } else if let Some(absence) = absences.remove(&endpoint.endpoint_id) {
            lines.push(EndpointProgress::without_delivery(endpoint, absence));
        }
    }
    add_notes(app, event.event_id, &mut lines).await?;
    lines.sort_by_key(|line| std::cmp::Reverse(line.result()));
    Ok(lines)
}

async fn add_notes(app: &App, event_id: Uuid, lines: &mut [EndpointProgress]) -> Result<(), AppError> {
    if lines.iter().any(|line| line.state == ProgressState::Missing) {
        let mut notes = missing_build_notes(app, event_id).await?;
        for line in lines.iter_mut().filter(|line| line.state == ProgressState::Missing) {
            line.notes = notes.remove(&line.endpoint_id).unwrap_or_default();
        }
    }
    Ok(())
}
