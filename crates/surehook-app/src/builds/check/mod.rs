//! Checks an endpoint's expected status against existing heads, so that a mistake shows before the first push.
//!
//! The statuses are read and stored like those of a survey. The check expects no build and stores no precedent, so it
//! cannot rescue. `kept` follows its findings, of which only the recent ones can page.
//!
//! The check is a request of its own after a save, so a slow forge cannot fail the save. It leaves out dormant and
//! archived repositories, which would use up the rate limit that all of a person's tools share. Its findings are no
//! expected builds, because those need an event and a delivery.

mod kept;
mod passes;
mod sampler;
mod selection;
mod text;

use std::sync::atomic::AtomicUsize;
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use surehook_capture::routing::Routing;
use surehook_core::model::builds::demand::BuildRules;
use surehook_core::model::builds::sample::SampleFindings;
use surehook_core::model::builds::{BuildPolicy, ContextGlob};
use surehook_core::model::forges::DORMANT_AFTER;
use surehook_core::model::message::Warning;
use surehook_forge::Client;
use surehook_outbox::store::endpoints::{EndpointError, endpoint_rows};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::endpoints::build_policies;
use surehook_store::endpoints::scopes::takes_pushes;
use surehook_store::installation;
use utoipa::ToSchema;
use uuid::Uuid;

pub(super) use self::kept::read_due as read_due_heads;
use self::sampler::{Gap, RepositoryReading};
use super::reader::{DatabaseClock, ReadError, client_of};
use crate::builds::sql::samples::{self, SampledRepository};
use crate::{App, AppError, endpoints, time};

const BRIEF_TIME_MAX: Duration = Duration::from_secs(8);
const BRIEF_REPOSITORIES_MAX: i64 = 1000;
/// The command line waits ten minutes for a response.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(9 * 60);
/// A rate limit for a minute is awaited, but not one for an hour.
const RATE_LIMIT_WAIT_MAX: Duration = Duration::from_secs(121);

/// How far a check reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckExtent {
    /// For up to eight seconds, as after a save.
    Brief,
    /// To the end, or for as long as a request to the API may take.
    OneRequest,
    Complete,
}

/// The number of repositories whose default branches, or later whose pull requests, a check has read.
#[derive(Clone, Copy, Debug)]
pub struct CheckProgress {
    pub subject: &'static str,
    pub done: usize,
    pub total: usize,
}

/// An expected status, compared with the default branches and open pull requests of the endpoint's repositories.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct BuildCheck {
    pub expect_status: String,
    /// The start of the check.
    pub checked_at: Option<Timestamp>,
    /// The number of repositories in the endpoint's scopes.
    pub repositories: i64,
    /// The number of those that were read, at least in part, within the limits of the check.
    pub checked_repositories: i64,
    /// The number of those that were left out because they are archived.
    pub archived_repositories: i64,
    /// The number of those that were left out after 90 days without a push or a change of an open pull request.
    pub dormant_repositories: i64,
    /// The number of the others that were not read in full. Unless it is 0, further heads may lack their builds.
    pub incomplete_repositories: i64,
    /// The check ended before it had tried all default branches and pull requests.
    pub has_ended_early: bool,
    /// No repository was checked, because requests to a forge have failed.
    pub has_failed: bool,
    /// No head is then listed as unbuilt, because a head does not show which files its push has changed.
    pub has_path_filter: bool,
    /// The endpoint expects only usual builds, so a repository without a stored build opens no alert.
    pub expects_only_usual: bool,
    pub findings: SampleFindings,
    /// The number of recent heads that open an alert unless their builds start in time.
    pub awaited_heads: i64,
    /// What is wrong or could not be read, and what to do.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Warning>,
}

/// What the reads of one check share.
struct CheckRun<'a> {
    database: &'a Database,
    clock: DatabaseClock,
    glob: ContextGlob,
    policy: BuildPolicy,
    rules: BuildRules,
    /// False for an endpoint that gets only pull requests, and so expects no build of a default branch.
    takes_pushes: bool,
    within: SignedDuration,
    result_within: Option<SignedDuration>,
    honors_skip_markers: bool,
    /// The number of earlier commits that it has examined for excuses.
    examined_commits: AtomicUsize,
    is_installation_paused: bool,
    extent: CheckExtent,
    /// It leaves a fifth of the forge's rate limit unused.
    keeps_reserve: bool,
}

/// Reads for up to eight seconds. A failure of the forge is a warning in the result.
pub async fn check(app: &App, name: &str) -> Result<BuildCheck, AppError> {
    check_to_extent(app, name, CheckExtent::Brief, &|_| {}).await
}

/// Like [`check`], with a choice of how far it reads.
pub async fn check_to_extent(
    app: &App,
    name: &str,
    extent: CheckExtent,
    on_progress: &(dyn Fn(CheckProgress) + Sync),
) -> Result<BuildCheck, AppError> {
    let database = &app.database;
    let endpoint = endpoints::find(app, name).await?;
    let policies = build_policies::in_force(database).await?;
    let Some(policy) = policies.into_iter().find(|policy| policy.endpoint_id == endpoint.endpoint_id) else {
        return Err(AppError::conflict(format!("Endpoint {} expects no builds.", endpoint.name)));
    };

    ContextGlob::parse(policy.context()).map_err(AppError::invalid)?;
    let clock = DatabaseClock { started: Instant::now(), as_of: time::now(app).await? };
    let run = CheckRun::new(database, &policy, extent, clock).await?;

    let limit = if extent == CheckExtent::Brief { BRIEF_REPOSITORIES_MAX } else { i64::MAX };
    let (listed, repositories) = samples::repositories(database, &endpoint, None, limit).await?;
    let selection = Box::pin(selection::select(&run, listed)).await?;
    let readings = Box::pin(passes::read_all(&run, &selection, on_progress)).await?;

    let mut check = BuildCheck {
        expect_status: policy.context().to_owned(),
        checked_at: Some(run.clock.as_of),
        repositories,
        archived_repositories: selection.archived,
        dormant_repositories: selection.dormant,
        has_path_filter: !run.rules.filter.paths.is_empty(),
        expects_only_usual: run.policy.expects_only_usual(),
        ..BuildCheck::default()
    };
    // The contexts of pushes say nothing about the glob for pull requests.
    let can_judge_glob = run.takes_pushes || readings.iter().any(|reading| reading.has_pull_request_status);
    check.add_readings(&run, readings);
    check.awaited_heads = kept::keep(&run, &selection, &check.findings).await?;
    if check.has_ended_early {
        check.warnings.push(text::early_end_warning(extent, &endpoint.name));
    }
    if can_judge_glob {
        check.warnings.extend(text::setting_warnings(&check.findings, &policy));
    }
    Ok(check)
}

impl BuildCheck {
    fn active_repositories(&self) -> i64 {
        self.repositories - self.archived_repositories - self.dormant_repositories
    }

    fn add_readings(&mut self, run: &CheckRun<'_>, readings: Vec<RepositoryReading>) {
        let mut samples = Vec::new();
        let mut gaps = Vec::new();
        let mut finished = 0;
        for reading in readings {
            if reading.is_dormant {
                self.dormant_repositories += 1;
                continue;
            }

            let has_failed = reading.gap.as_ref().is_some_and(Gap::is_failure);
            self.checked_repositories += i64::from(!(has_failed && reading.sample.is_unread()));
            finished += i64::from(reading.is_final);
            if let Some(gap) = reading.gap {
                gaps.push((reading.sample.name.clone(), gap));
            }
            samples.push(reading.sample);
        }

        let complete = samples.iter().filter(|sample| !sample.is_incomplete).count() as i64;
        self.incomplete_repositories = self.active_repositories() - complete;
        self.has_ended_early = finished < self.active_repositories();
        let has_forge_error = gaps.iter().any(|(_, gap)| matches!(gap, Gap::Failed(_) | Gap::Refused { .. }));
        self.has_failed = has_forge_error && self.checked_repositories == 0;
        self.warnings = text::gap_warnings(&gaps);

        self.findings = SampleFindings::of(&samples, &run.glob, run.clock.as_of);
        if run.policy.chooses_contexts() {
            self.findings.masking_contexts.clear();
            self.findings.suggested_glob = None;
        }
        // It would match the builds of branches, which could then hide the lost build of a pull request.
        if !run.takes_pushes {
            self.findings.suggested_glob = None;
        }
    }
}

impl<'a> CheckRun<'a> {
    async fn new(
        database: &'a Database,
        policy: &BuildPolicy,
        extent: CheckExtent,
        clock: DatabaseClock,
    ) -> Result<Self, DatabaseError> {
        let filter = Routing::load(&database.session().await?, policy.endpoint_id).await?.filter;
        let endpoint = endpoint_rows::find_by_id(&database.session().await?, policy.endpoint_id).await;
        let takes_pushes = match endpoint {
            Err(EndpointError::Database(error)) => return Err(error),
            endpoint => endpoint.is_ok_and(|endpoint| takes_pushes(endpoint.event_types.as_deref())),
        };
        let policy = policy.clone();
        let honors_skip_markers = policy.honors_skip_markers() || filter.skip_ci;
        Ok(Self {
            database,
            clock,
            glob: policy.glob(),
            rules: BuildRules { is_in_scope: true, filter, pull_requests: policy.expect_pull_requests },
            takes_pushes,
            within: SignedDuration::from_secs(policy.within_s().into()),
            result_within: policy.expect_result_within_s.map(|seconds| SignedDuration::from_secs(seconds.into())),
            policy,
            honors_skip_markers,
            examined_commits: AtomicUsize::new(0),
            is_installation_paused: installation::is_paused(database).await?,
            extent,
            keeps_reserve: true,
        })
    }

    /// A repository without a push or a change of an open pull request since this time is dormant.
    fn active_since(&self) -> Timestamp {
        self.clock.as_of - DORMANT_AFTER
    }

    /// Only the repositories of a connection cost requests, so no other is left out.
    fn lacks_recent_push(&self, repository: &SampledRepository) -> bool {
        repository.connection_id.is_some() && repository.active_at.is_some_and(|at| at < self.active_since())
    }

    /// Unless the check is brief, each request waits for the end of a short rate limit.
    async fn client_of(&self, connection_id: Uuid) -> Result<Client, ReadError> {
        let patience = if self.extent == CheckExtent::Brief { Duration::ZERO } else { RATE_LIMIT_WAIT_MAX };
        let client = client_of(self.database, connection_id).await?.with_patience(patience);
        Ok(if self.keeps_reserve { client.keeping_reserve() } else { client })
    }

    /// `None` once its time is over.
    fn remaining_time(&self) -> Option<Duration> {
        let time_max = match self.extent {
            CheckExtent::Brief => BRIEF_TIME_MAX,
            CheckExtent::OneRequest => REQUEST_TIME_MAX,
            CheckExtent::Complete => Duration::MAX,
        };
        time_max.checked_sub(self.clock.started.elapsed())
    }
}
