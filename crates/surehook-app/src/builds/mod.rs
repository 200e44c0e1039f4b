//! The builds that endpoints expect: lists them, and dismisses missing ones.

mod check;
mod checker;
mod declines;
mod evidence;
mod forge;
mod heads;
pub(crate) mod missing_text;
mod overdue;
mod queues;
mod reader;
mod redelivery;
mod relayed;
mod rescue;
pub mod statuses;
mod survey;
mod view;
pub(crate) mod without_ci;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_core::model::alerts::problem::Kind;
pub use surehook_core::model::builds::ExpectationState;
use surehook_core::model::builds::pull_request::{ExpectedPullRequests, number_in};
use surehook_core::model::builds::{BuildTarget, Ending, QueuePlace, Reports};
use surehook_outbox::internal::endpoints::{BuildDeadline, SendMode, build_deadlines};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::alerts;
use surehook_store::builds::expected::{self, ExpectedBuild, Filter};
use surehook_store::builds::{facts, precedents};
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::check::{BuildCheck, check};
pub use self::checker::Checker;
pub use self::forge::read_forges;
pub(crate) use self::forge::refresh;
pub(crate) use self::reader::ExtraRead;
pub(crate) use self::redelivery::{former_name, prepare_redelivery};
pub(crate) use self::relayed::note_relayed;
pub(crate) use self::view::{BuildState, BuildView, Recipients, builds_of, missing_build_notes};
use super::time::{self, TimeSpec};
use super::{App, AppError, OpenEnum, Page, PageRequest, endpoints};
use crate::lookup::filters;
use crate::pushes::progress::{self, OUTCOMES_MAX, PushOutcome, PushResult};

/// Selects expected builds. All conditions that are set must match.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BuildQuery {
    /// `expected`, which includes queued builds, `running`, `finished`, `missing`, or `dismissed`, which includes unconfirmed ones.
    #[schema(value_type = Option<String>)]
    pub state: Option<ExpectationState>,
    /// An endpoint's name or id.
    pub endpoint: Option<String>,
    /// A repository name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repository: Option<String>,
    /// Delivered at or after this time.
    pub since: Option<TimeSpec>,
    /// Delivered before this time.
    pub until: Option<TimeSpec>,
}

row_view! {
    /// A push or pull request of which an endpoint with `expect_status` expects a build.
    #[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
    pub struct ExpectedBuildView from (build: ExpectedBuild, deadline: Option<&BuildDeadline>, ending: Option<Ending>, place: QueuePlace) {
        pub endpoint_id: Uuid,
        pub endpoint_name: String = deadline.map(|deadline| deadline.name.clone()).unwrap_or_default(),
        pub event_id: Uuid = build.push.event_id,
        /// Redeliver this to request the build again.
        pub delivery_id: Uuid,
        /// False if the endpoint has no URL.
        #[serde(default = "default_true")]
        pub can_redeliver: bool = deadline.is_some_and(|deadline| deadline.has_url),
        pub repository: String,
        /// For a pull request, `refs/pull/N/head` or `refs/merge-requests/N/head`.
        #[serde(rename = "ref")]
        pub ref_name: String = build.push.ref_name,
        pub commit: String = build.push.commit_sha,
        /// `finished` stands for any result, including that of a later push to the ref.
        pub state: ExpectationState = build.expectation.state,
        /// It is `expected`, and the CI server is working on builds that were delivered earlier, which postpones its deadline.
        #[serde(default)]
        pub is_queued: bool = place.is_queued,
        /// While it is `expected` or `running`, the earlier builds of the endpoint's host that have no result.
        #[serde(default)]
        pub builds_ahead: usize = place.builds_ahead,
        pub pushed_at: Timestamp = build.push.pushed_at,
        /// When its webhook was delivered. Without `is_sent`, when it was withheld.
        pub delivered_at: Timestamp,
        /// Whether surehook has delivered its webhook.
        #[serde(default = "default_true")]
        pub is_sent: bool,
        /// When `if-missing` queued its webhook.
        #[serde(default)]
        pub rescued_at: Option<Timestamp>,
        /// When the first status that covers the push arrived.
        pub started_at: Option<Timestamp> = build.expectation.started_at,
        /// Why surehook dismissed the build, for people. Null in other states, and if an operator dismissed it.
        pub reason: Option<String> = ending.map(|ending| ending.describe().to_owned()),
        /// It is `dismissed` although surehook cannot tell whether it needs a build. A late status still counts.
        #[serde(default)]
        pub is_unconfirmed: bool = ending.is_some_and(Ending::is_unconfirmed),
        /// Why `if-missing` left a missing build to a person, for people.
        #[serde(default)]
        pub unsent_reason: Option<String> =
            build.rescue_obstacle.filter(|_| !build.is_sent).map(|obstacle| obstacle.describe().to_owned()),
        /// The result at this endpoint. Null if the event has expired, and after the first 100 items of a page.
        #[serde(default)]
        pub outcome: Option<PushOutcome> = None,
    }
}

impl ExpectedBuildView {
    /// The result. Without an outcome, the stored state gives it, unless the build has finished.
    pub fn result(&self) -> OpenEnum<PushResult> {
        if let Some(outcome) = &self.outcome {
            return outcome.result.clone();
        }
        OpenEnum::Known(match self.state {
            _ if self.is_unconfirmed => PushResult::Unconfirmed,
            ExpectationState::Expected => PushResult::Waiting,
            ExpectationState::Running => PushResult::Running,
            ExpectationState::Missing => PushResult::Missing,
            ExpectationState::Dismissed => PushResult::Dismissed,
            ExpectationState::Finished => return OpenEnum::Unknown("finished".into()),
        })
    }

    /// Why it was dismissed, or not rescued.
    pub fn explanation(&self) -> Option<String> {
        self.reason.clone().or_else(|| self.unsent_reason.as_ref().map(|reason| format!("not sent, because {reason}")))
    }

    /// The branch, the pull request, or the full name of another ref.
    pub fn subject(&self) -> String {
        match number_in(&self.ref_name) {
            Some(number) => format!("pull request {number}"),
            None => self.ref_name.trim_start_matches("refs/heads/").to_owned(),
        }
    }
}

/// Selects the missing builds to dismiss.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct DismissBuilds {
    /// An endpoint's name or id.
    pub endpoint: String,
    /// Only the build of this push.
    pub event_id: Option<Uuid>,
}

/// The result of dismissing missing builds.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct DismissedBuilds {
    pub dismissed: i64,
    /// The endpoint's builds that are still missing.
    pub remaining: i64,
}

/// Lists expected builds, most recently delivered first.
pub async fn list(app: &App, query: BuildQuery, page: PageRequest) -> Result<Page<ExpectedBuildView>, AppError> {
    let only_endpoint_id = filters::endpoint_id(app, query.endpoint).await?;
    let deadlines = build_deadlines(&app.database).await?;
    let endpoint_ids = deadlines.iter().map(|deadline| deadline.endpoint_id).collect();
    let repository_id = match &query.repository {
        Some(name) => Some(filters::repository_id(app, name).await?),
        None => None,
    };
    let (since, until) = time::range(app, query.since, query.until).await?;
    let after = page.after()?.or(until.map(|until| (until, Uuid::nil(), Uuid::nil())));
    let filter = Filter { endpoint_ids, only_endpoint_id, repository_id, state: query.state, after };
    let mut builds = expected::list(&app.database, filter, page.rows_to_read()).await?;
    builds.retain(|build| Some(build.delivered_at) >= since);
    let event_ids = Vec::from_iter(builds.iter().map(|build| build.push.event_id));
    let endings = expected::endings(&app.database, &event_ids).await?;
    let places = queues::places(&app.database, &deadlines, &builds).await?;
    Ok(page.page(builds, |last| (last.delivered_at, last.push.event_id, last.endpoint_id)).map(|build| {
        let endpoint = deadlines.iter().find(|deadline| deadline.endpoint_id == build.endpoint_id);
        let key = (build.push.event_id, build.endpoint_id);
        ExpectedBuildView::new(
            build,
            endpoint,
            endings.get(&key).copied(),
            places.get(&key).copied().unwrap_or_default(),
        )
    }))
}

/// Like [`list`], with the builds' outcomes.
pub async fn list_with_outcomes(
    app: &App,
    query: BuildQuery,
    page: PageRequest,
) -> Result<Page<ExpectedBuildView>, AppError> {
    let mut page = list(app, query, page).await?;
    let event_ids = Vec::from_iter(page.items.iter().take(OUTCOMES_MAX).map(|build| build.event_id));
    progress::inspect_lines(app, &event_ids, |event_id, lines| {
        for build in page.items.iter_mut().take(OUTCOMES_MAX).filter(|build| build.event_id == event_id) {
            let line = lines.iter().find(|line| line.endpoint_id == build.endpoint_id);
            build.outcome = line.map(|line| PushOutcome::of(std::slice::from_ref(line)));
        }
    })
    .await?;
    Ok(page)
}

/// Stops waiting for missing builds. An alert resolves when none of its builds remains. Idempotent.
pub async fn dismiss(app: &App, request: DismissBuilds) -> Result<DismissedBuilds, AppError> {
    let change = async {
        let endpoint_id = endpoints::find(app, &request.endpoint).await?.endpoint_id;
        let (dismissed, remaining) = expected::dismiss(&app.database, endpoint_id, request.event_id).await?;
        if remaining == 0 {
            alerts::clear(&app.database.session().await?, Kind::BuildMissing, &endpoint_id.to_string()).await?;
        }
        Ok::<_, AppError>(DismissedBuilds { dismissed, remaining })
    };
    app.audited("build.dismiss", &request.endpoint, json!({ "event_id": request.event_id }), change).await
}

/// For the fields that an older server omits.
fn default_true() -> bool {
    true
}

/// Reads the facts about these pushes to one ref, as the endpoint with this deadline sees them.
async fn read_reports(
    database: &Database,
    pushes: &[&BuildTarget],
    deadline: &BuildDeadline,
) -> Result<Reports, DatabaseError> {
    seen_by(database, facts::reports(database, pushes, None).await?, deadline).await
}

async fn seen_by(
    database: &Database,
    mut reports: Reports,
    deadline: &BuildDeadline,
) -> Result<Reports, DatabaseError> {
    reports.shares_builds = deadline.shares_builds;
    reports.has_own_webhook = deadline.send != SendMode::Always;
    if let Some(update) = reports.own.values().next().filter(|_| deadline.expects_only_usual) {
        let precedents = precedents::of_repository(database, update.target.repository_id).await?;
        reports.precedents = Some(precedents.matching(&deadline.context));
    }
    Ok(reports.for_endpoint(deadline.endpoint_id, &deadline.context))
}

fn expected_pull_requests(deadline: &BuildDeadline) -> ExpectedPullRequests {
    deadline.pull_requests.parse().unwrap_or_default()
}
