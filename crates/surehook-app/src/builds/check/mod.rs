//! Checks an endpoint's expected status against existing heads, so that a mistake shows before the first push.
//!
//! The statuses are read and stored like those of a survey. The check expects no build and stores no precedent, so it
//! can neither page nor rescue.

mod sampler;
mod text;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::SignedDuration;
use serde::{Deserialize, Serialize};
use surehook_capture::routing::Routing;
use surehook_core::model::builds::ContextGlob;
use surehook_core::model::builds::sample::{RepositorySample, SampleFindings};
use surehook_core::model::endpoints::filter::BuildRules;
use surehook_core::model::message::Warning;
use surehook_outbox::internal::admission;
use surehook_outbox::internal::endpoints::build_deadlines;
use surehook_outbox::{Database, DatabaseError};
use surehook_store::builds::samples::{self, SampledRepository};
use surehook_store::installation;
use tokio::sync::Semaphore;
use utoipa::ToSchema;

use self::sampler::Gap;
use super::expected_pull_requests;
use super::reader::DatabaseClock;
use crate::{App, AppError, endpoints, time};

const TIME_MAX: Duration = Duration::from_secs(8);
const REPOSITORIES_MAX: i64 = 100;

/// Limits the repositories that all checks of this process read at once.
static READERS: Semaphore = Semaphore::const_new(6);

/// An expected status, compared with the default branches and open pull requests of the endpoint's repositories.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BuildCheck {
    pub expect_status: String,
    /// The number of repositories in the endpoint's scopes.
    pub repositories: i64,
    /// The number of those that were read, at least in part, within the limits of the check.
    pub checked_repositories: i64,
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
    /// A forge may ban an address whose logins keep failing, so no further repository is read.
    is_token_rejected: AtomicBool,
}

/// Reads for up to eight seconds. A failure of the forge is a warning in the result.
pub async fn check(app: &App, name: &str) -> Result<BuildCheck, AppError> {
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
        is_token_rejected: AtomicBool::new(false),
    };
    let (chosen, repositories) = samples::repositories(database, &endpoint, REPOSITORIES_MAX).await?;
    let reads = Vec::from_iter(chosen.iter().map(|repository| run.read_in_time(repository)));
    let mut samples = Vec::new();
    let mut gaps = Vec::new();
    for read in join_all(reads).await {
        let Some((sample, gap)) = read? else { continue };
        gaps.extend(gap.map(|gap| (sample.name.clone(), gap)));
        samples.push(sample);
    }
    let findings = SampleFindings::of(&samples, &run.glob, run.clock.as_of);
    let mut warnings = text::gap_warnings(&gaps);
    if samples.len() < chosen.len() && run.clock.started.elapsed() >= TIME_MAX {
        warnings.push(
            format!(
                "The check ended at its limit of {} s, before the forge had answered everything.",
                TIME_MAX.as_secs()
            )
            .into(),
        );
    }
    warnings.extend(text::setting_warnings(&findings, &deadline));
    Ok(BuildCheck {
        expect_status: deadline.context,
        repositories,
        checked_repositories: samples.iter().filter(|sample| !sample.is_unread()).count() as i64,
        has_path_filter: !run.rules.filter.paths.is_empty(),
        findings,
        warnings,
    })
}

impl CheckRun<'_> {
    /// `None` if the check has ended first.
    async fn read_in_time(
        &self,
        repository: &SampledRepository,
    ) -> Result<Option<(RepositorySample, Option<Gap>)>, DatabaseError> {
        let end = self.clock.started + TIME_MAX;
        let read = async {
            let _permit = READERS.acquire().await;
            if self.is_token_rejected.load(Ordering::Relaxed) || Instant::now() >= end {
                return Ok(None);
            }
            admission::transient(sampler::read(self, repository)).await.map(Some)
        };
        tokio::time::timeout_at(end.into(), read).await.unwrap_or(Ok(None))
    }
}
