//! Answers "where is my build?": for a push, one line per endpoint that it concerns.
//!
//! Repository tokens can read this, so it quotes no URL of an endpoint, and errors and responses only for administrators.

mod line;

use std::collections::{BTreeMap, HashMap, HashSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_capture::payload::formats::Format;
use surehook_capture::routing;
use surehook_outbox::internal::bodies::find_event;
use surehook_outbox::store::audience::{self, EndpointMatch};
use surehook_outbox::store::history::{self, EventSelection};
use surehook_outbox::store::operate::{Delivery, Event};
use surehook_store::push_search::{self, PushFilter};
use surehook_store::{expected_builds, pull_request_changes};
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::line::{EndpointProgress, ProgressResult, ProgressState};
use crate::diagnosis::brief::{self, Brief};
use crate::expectations::{self, BuildView, ExtraRead, builds_of};
use crate::pushes::{PushSummary, Pushes, parse_commit};
use crate::{App, AppError, events, filters, time};

/// The newest pushes of a commit that are considered.
const PUSHES_MAX: i64 = 50;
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
    pub result: ProgressResult,
    /// For each ref, the latest push that contains the commit, and the pull requests whose head it is or was. Newest first,
    /// and empty if it has not been pushed.
    pub pushes: Vec<PushProgress>,
    /// The commit's statuses could not be read from its forge, so the builds are shown as they were last stored.
    #[serde(default)]
    pub statuses_may_be_outdated: bool,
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
    /// The endpoints that subscribe to the repository's pushes.
    pub endpoints: Vec<EndpointProgress>,
}

/// For a repository of a forge connection, it first reads the commit's statuses from the forge.
pub async fn of_commit(app: &App, commit: &str, query: CommitQuery) -> Result<CommitProgress, AppError> {
    let commit = parse_commit(commit)?;
    let aggregate_ids = filters::aggregate_ids(app, query.repository, None).await?;
    let mut found = pull_requests_of(app, &commit, aggregate_ids.as_deref(), query.ref_name.as_deref()).await?;
    found.extend(pushes_of(app, &commit, aggregate_ids, query.ref_name).await?);
    found.sort_by_key(|(event, _)| std::cmp::Reverse(event.created_at));

    let mut pushes = describe(app, &found).await?;
    let is_pending = overall_result(&pushes) == ProgressResult::Pending;
    let delivered =
        Vec::from_iter(pushes.iter().filter(|push| push.endpoints.iter().any(EndpointProgress::is_delivered)));
    let mut commits = HashSet::new();
    let mut is_refreshed = false;
    let mut statuses_may_be_outdated = false;
    for push in delivered {
        if commits.len() < REFRESHED_MAX && commits.insert((&push.repository, &push.push.commit)) {
            match Box::pin(expectations::refresh(&app.database, push.event_id, is_pending)).await? {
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
    Ok(CommitProgress { commit, result: overall_result(&pushes), pushes, statuses_may_be_outdated, as_of })
}

/// For each ref, the latest push that contains the commit, newest first.
async fn pushes_of(
    app: &App,
    commit: &str,
    aggregate_ids: Option<Vec<String>>,
    ref_name: Option<String>,
) -> Result<Vec<(Event, PushSummary)>, AppError> {
    let filter = PushFilter { commit: Some(commit.to_owned()), ref_name, sequences: None };
    let keys = push_search::keys(&app.database, &filter, &EventSelection::new(aggregate_ids, PUSHES_MAX)).await?;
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
        pushes.push(PushProgress {
            event_id: event.event_id,
            repository: event.aggregate_name.clone(),
            pushed_at: event.created_at,
            push: push.clone(),
            endpoints: Box::pin(lines(app, event)).await?,
        });
    }
    Ok(pushes)
}

/// A build whose ref or pull request has ended counts only if the commit was sent for no other.
fn overall_result(pushes: &[PushProgress]) -> ProgressResult {
    let lines = pushes.iter().flat_map(|push| &push.endpoints);
    let current = lines.clone().filter(|line| !line.has_ended).map(EndpointProgress::result).max();
    let nothing = if pushes.is_empty() { ProgressResult::NotPushed } else { ProgressResult::NotSent };
    let current = current.filter(|result| *result != ProgressResult::NotSent);
    current.or(lines.map(EndpointProgress::result).max()).unwrap_or(nothing)
}

pub(crate) async fn of_event(app: &App, event_id: Uuid) -> Result<Vec<EndpointProgress>, AppError> {
    match find_event(&app.database, event_id).await? {
        Some(event) if filters::is_visible(app, &event.aggregate_id) => lines(app, &event).await,
        _ => Err(events::not_found(event_id)),
    }
}

/// Describes a delivery, without its build.
pub(crate) async fn of_delivery(app: &App, delivery_id: Uuid) -> Result<EndpointProgress, AppError> {
    match brief::of_deliveries(app, &[delivery_id]).await?.get(&delivery_id) {
        Some(brief) if filters::is_visible(app, &brief.facts.delivery.aggregate_id) => {
            Ok(EndpointProgress::of_delivery(brief))
        }
        _ => Err(super::not_found(delivery_id)),
    }
}

/// Describes the build that a delivery's endpoint expects of it. `None` unless it was delivered or withheld.
pub(super) async fn build_of_delivery(app: &App, delivery: &Delivery) -> Result<Option<EndpointProgress>, AppError> {
    if expected_builds::find(&app.database, delivery.endpoint_id, delivery.event_id).await?.is_none() {
        return Ok(None);
    }
    let mut line = of_delivery(app, delivery.delivery_id).await?;
    let builds = builds_of(app, delivery.event_id, &[(delivery.endpoint_id, delivery.published_at)]).await?;
    let Some(build) = builds.get(&delivery.endpoint_id).filter(|_| line.can_have_build()) else { return Ok(None) };
    line.add_build(build, time::now(app).await?);
    Ok(Some(line))
}

/// Failures come first, and endpoints without a delivery last.
async fn lines(app: &App, event: &Event) -> Result<Vec<EndpointProgress>, AppError> {
    let mut endpoints = audience::endpoint_matches(&app.database.session().await?, event).await?;
    endpoints.retain(|endpoint| {
        !endpoint.deliveries.is_empty()
            || (endpoint.is_in_scope && (endpoint.is_subscribed || endpoint.recorded_reason.is_some()))
    });
    let briefs = brief::of_deliveries(app, &Vec::from_iter(endpoints.iter().filter_map(decisive_delivery))).await?;
    let mut absences = routing::explain::absences(&app.database, event, &endpoints).await?;
    let line = |endpoint: EndpointMatch| match decisive_delivery(&endpoint) {
        Some(delivery_id) => briefs.get(&delivery_id).map(EndpointProgress::of_delivery),
        None => absences.remove(&endpoint.endpoint_id).map(|why| EndpointProgress::without_delivery(endpoint, why)),
    };
    let mut lines = Vec::from_iter(endpoints.into_iter().filter_map(line));
    add_builds(app, event.event_id, &briefs, &mut lines).await?;
    lines.sort_by_key(|line| std::cmp::Reverse(line.result()));
    Ok(lines)
}

/// A status does not name its endpoint. One without `expect_status` gets a status only if no other endpoint expects it.
async fn add_builds(
    app: &App,
    event_id: Uuid,
    briefs: &HashMap<Uuid, Brief>,
    lines: &mut [EndpointProgress],
) -> Result<(), AppError> {
    let brief = |line: &EndpointProgress| briefs.get(&line.delivery_id?);
    let published_at = |line: &EndpointProgress| brief(line)?.facts.delivery.published_at;
    let endpoints = Vec::from_iter(lines.iter().map(|line| (line.endpoint_id, published_at(line))));
    let builds = builds_of(app, event_id, &endpoints).await?;
    let now = time::now(app).await?;
    let status_id = |build: &BuildView| build.status.as_ref().map(|status| status.status_id);
    let expected: HashSet<_> =
        builds.values().filter(|build| build.expected_context.is_some()).map(status_id).collect();
    for line in lines.iter_mut().filter(|line| line.can_have_build()) {
        let Some(build) = builds.get(&line.endpoint_id) else { continue };
        let is_own = build.expected_context.is_some()
            || (!expected.contains(&status_id(build))
                && brief(line).is_some_and(|brief| brief.format != Format::Slack.as_str()));
        if is_own {
            line.add_build(build, now);
        }
    }
    Ok(())
}

/// An event can be several webhooks, each of which can be sent again under a new id. Of the latest delivery of each,
/// this is the one that is furthest from arriving.
fn decisive_delivery(endpoint: &EndpointMatch) -> Option<Uuid> {
    let latest: BTreeMap<_, _> =
        endpoint.deliveries.iter().map(|delivery| (&delivery.webhook_name, delivery)).collect();
    let order = ["published", "cancelled", "pending", "skipped", "failed"];
    let worst = latest.values().max_by_key(|delivery| order.iter().position(|status| *status == delivery.status));
    worst.map(|delivery| delivery.delivery_id)
}
