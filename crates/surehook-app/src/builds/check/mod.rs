//! Checks an endpoint's expected status against existing heads, so that a mistake shows before the first push.
//!
//! The statuses are read and stored like those of a survey. The check expects no build and stores no precedent, so it
//! can neither page nor rescue.

mod passes;
mod sampler;
mod text;

use std::time::{Duration, Instant};

use jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use surehook_capture::routing::Routing;
use surehook_core::model::builds::ContextGlob;
use surehook_core::model::builds::sample::SampleFindings;
use surehook_core::model::endpoints::filter::BuildRules;
use surehook_core::model::message::Warning;
use surehook_outbox::Database;
use surehook_outbox::internal::endpoints::build_deadlines;
use surehook_store::builds::samples;
use surehook_store::installation;
use utoipa::ToSchema;

use self::sampler::Gap;
use super::expected_pull_requests;
use super::reader::DatabaseClock;
use crate::{App, AppError, endpoints, time};

const BRIEF_TIME_MAX: Duration = Duration::from_secs(8);
const BRIEF_REPOSITORIES_MAX: i64 = 1000;
/// The command line waits ten minutes for a response.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(9 * 60);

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
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BuildCheck {
    pub expect_status: String,
    /// The number of repositories in the endpoint's scopes.
    pub repositories: i64,
    /// The number of those that were read, at least in part, within the limits of the check.
    pub checked_repositories: i64,
    /// The check ended before it had tried all default branches and pull requests.
    #[serde(default)]
    pub has_ended_early: bool,
    /// No head is then listed as unbuilt, because a head does not show which files its push has changed.
    pub has_path_filter: bool,
    pub findings: SampleFindings,
    /// What is wrong or could not be read, and what to do.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Warning>,
}

/// What the reads of one check share.
struct CheckRun<'a> {
    database: &'a Database,
    clock: DatabaseClock,
    glob: ContextGlob,
    rules: BuildRules,
    within: SignedDuration,
    is_installation_paused: bool,
    extent: CheckExtent,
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
    let deadlines = build_deadlines(database).await?;
    let Some(deadline) = deadlines.into_iter().find(|deadline| deadline.endpoint_id == endpoint.endpoint_id) else {
        return Err(AppError::conflict(format!("Endpoint {} expects no builds.", endpoint.name)));
    };
    let filter = Routing::load(&database.session().await?, endpoint.endpoint_id).await?.filter;
    let glob = ContextGlob::parse(&deadline.context).map_err(AppError::invalid)?;
    let is_installation_paused = installation::is_paused(database).await?;
    let run = CheckRun {
        database,
        clock: DatabaseClock { started: Instant::now(), as_of: time::now(app).await? },
        glob,
        rules: BuildRules { is_in_scope: true, filter, pull_requests: expected_pull_requests(&deadline) },
        within: SignedDuration::from_secs(deadline.within_s.into()),
        is_installation_paused,
        extent,
    };
    let limit = if extent == CheckExtent::Brief { BRIEF_REPOSITORIES_MAX } else { i64::MAX };
    let (chosen, repositories) = samples::repositories(database, &endpoint, limit).await?;
    let mut samples = Vec::new();
    let mut gaps = Vec::new();
    let mut checked_repositories = 0;
    let mut finished_repositories = 0;
    for reading in Box::pin(passes::read_all(&run, &chosen, on_progress)).await?.into_iter().flatten() {
        let has_failed = reading.gap.as_ref().is_some_and(Gap::is_failure);
        checked_repositories += i64::from(!(has_failed && reading.sample.is_unread()));
        finished_repositories += i64::from(reading.is_final);
        if let Some(gap) = reading.gap {
            gaps.push((reading.sample.name.clone(), gap));
        }
        samples.push(reading.sample);
    }
    let findings = SampleFindings::of(&samples, &run.glob, run.clock.as_of);
    let mut warnings = text::gap_warnings(&gaps);
    let has_ended_early = finished_repositories < repositories;
    if has_ended_early {
        warnings.push(text::early_end_warning(extent, &endpoint.name));
    }
    warnings.extend(text::setting_warnings(&findings, &deadline));
    Ok(BuildCheck {
        expect_status: deadline.context,
        repositories,
        checked_repositories,
        has_ended_early,
        has_path_filter: !run.rules.filter.paths.is_empty(),
        findings,
        warnings,
    })
}

impl CheckRun<'_> {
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
