//! Answers "where is my build?": for a push, one line per endpoint that it concerns.
//!
//! Repository tokens can read all of this, so nothing here quotes an endpoint's URL, an error or a response.

mod line;

use std::collections::{BTreeMap, HashMap, HashSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_capture::payload::formats::Format;
use surehook_capture::routing;
use surehook_outbox::store::audience::{self, EndpointMatch};
use surehook_outbox::store::history::{self, EventSelection};
use surehook_outbox::store::operate::{self, Event};
use surehook_store::push_search::{self, PushFilter};
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::line::{EndpointProgress, ProgressResult, ProgressState};
use crate::diagnosis::brief::{self, Brief};
use crate::expectations::{BuildView, builds_of};
use crate::pushes::{PushSummary, Pushes, parse_commit};
use crate::{App, AppError, events, filters, time};

/// The newest pushes of a commit that are considered.
const PUSHES_MAX: i64 = 50;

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
    /// For each ref, the latest push that contains the commit, newest first. Empty if it has not been pushed.
    pub pushes: Vec<PushProgress>,
    /// The database's time when this was read.
    pub as_of: Timestamp,
}

/// The webhooks and builds of one push to one ref.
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

pub async fn of_commit(app: &App, commit: &str, query: CommitQuery) -> Result<CommitProgress, AppError> {
    let commit = parse_commit(commit)?;
    let selection = EventSelection::new(filters::aggregate_ids(app, query.repository, None).await?, PUSHES_MAX);
    let filter = PushFilter { commit: Some(commit.clone()), ref_name: query.ref_name, sequences: None };
    let keys = push_search::keys(&app.database, &filter, &selection).await?;
    let summaries = Pushes::load(app, keys.iter().map(|(_, event_id)| *event_id).collect()).await?;
    let mut found = history::events(&app.database, &keys).await?;
    // Pushes that were captured together have the same time.
    found.sort_by_cached_key(|event| std::cmp::Reverse((event.created_at, summaries.summary(event.event_id).sequence)));
    let mut pushes = Vec::new();
    let mut refs = HashSet::new();
    let as_of = time::now(app).await?;
    for event in found {
        let push = summaries.summary(event.event_id);
        if push.commit.is_some() && refs.insert((event.aggregate_id.clone(), push.ref_name.clone())) {
            let endpoints = lines(app, &event).await?;
            let Event { event_id, aggregate_name: repository, created_at: pushed_at, .. } = event;
            pushes.push(PushProgress { event_id, repository, pushed_at, push, endpoints });
        }
    }
    let results = pushes.iter().flat_map(|push| &push.endpoints).map(EndpointProgress::result);
    let nothing = if pushes.is_empty() { ProgressResult::NotPushed } else { ProgressResult::NotSent };
    Ok(CommitProgress { commit, result: results.max().unwrap_or(nothing), pushes, as_of })
}

pub(crate) async fn of_event(app: &App, event_id: Uuid) -> Result<Vec<EndpointProgress>, AppError> {
    match operate::show_event(&app.database, event_id).await? {
        Some((event, _)) if filters::is_visible(app, &event.aggregate_id) => lines(app, &event).await,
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
    for line in lines.iter_mut().filter(|line| line.state == ProgressState::Delivered) {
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
