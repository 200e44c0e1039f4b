//! Lists expected builds, each with the result of its push.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::builds::pull_request::number_in;
use surehook_core::model::builds::{Ending, ExpectationState, QueuePlace};
use surehook_outbox::internal::endpoints::{BuildDeadline, build_deadlines};
use surehook_store::builds::expected::{self, ExpectedBuild, Filter};
use utoipa::ToSchema;
use uuid::Uuid;

use super::progress::{self, OUTCOMES_MAX, PushOutcome, PushResult};
use crate::builds::queues;
use crate::lookup::filters;
use crate::time::{self, TimeSpec};
use crate::{App, AppError, OpenEnum, Page, PageRequest};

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

/// For the fields that an older server omits.
fn default_true() -> bool {
    true
}
