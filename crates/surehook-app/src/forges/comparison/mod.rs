//! Compares a connection's pull requests with what was relayed, and sends the events that are missing.
//!
//! `find` decides what to read, and stores that before the position advances. `reads` makes the reads that are due,
//! and `pull` compares each pull request. The first run records all open ones as a baseline. Every step can be repeated,
//! also by two servers at once.

mod find;
mod pull;
mod reads;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use surehook_capture::payload::relayed::Relayed;
use surehook_capture::routing::configure::relayed_events;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::ForgeError;
use surehook_core::model::forges::remote::PollError;
use surehook_core::model::forges::schedule::{Schedule, Work};
use surehook_forge::Client;
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointColumns};
use surehook_runtime::DatabaseError;
use surehook_store::forges::comparisons::{self, ComparedRepository, ComparisonRun};
use surehook_store::forges::{self, Forge, pull_reads, pull_requests};
use uuid::Uuid;

use self::reads::Progress;
use super::reconcile::CLOCK_ERROR;
use crate::App;
use crate::builds::ReadError;

/// A change is left to the forge's own webhook for this long.
const GRACE: Duration = Duration::from_secs(10);
/// The wait for an endpoint that selects pull requests. Its baseline should follow soon.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// What a run has left for the next one.
enum Remaining {
    /// No endpoint selects pull requests.
    Idle,
    /// Nothing that cannot wait for the interval.
    Nothing,
    /// Changes whose webhooks may be in flight.
    RecentChanges,
    /// Pull requests to read soon, in a run that neither searches nor lists.
    Reads,
}

/// Makes all comparisons due, because webhooks may have been missed.
pub async fn request_all(app: &App) -> Result<(), DatabaseError> {
    comparisons::request_all(&app.database.session().await?).await
}

/// Claims the comparisons that are due, except for the connections in `running`.
pub async fn claim_due(app: &App, running: &[Uuid]) -> Result<Vec<ComparisonRun>, DatabaseError> {
    comparisons::start_due(&app.database.session().await?, running).await
}

/// Deletes the expired pull requests of all connections.
pub async fn remove_expired(app: &App) -> Result<(), DatabaseError> {
    pull_requests::remove_expired(&app.database.session().await?).await
}

/// Runs a claimed comparison, and schedules the next one. A failure is recorded in the connection, also one of the
/// database. An error means that it could not be.
pub async fn run(app: &App, run: ComparisonRun) -> Result<(), DatabaseError> {
    let id = run.connection_id;
    let Some(forge) = forges::find(&app.database.session().await?, id).await? else { return Ok(()) };
    let schedule = Schedule::new(Work::Comparison, forge.settings.interval_s, 0);
    let outcome = Box::pin(compare(app, &forge, run)).await;
    let is_draining = matches!(outcome, Ok(Remaining::Reads));
    let session = app.database.session().await?;
    let (wait, failure) = match outcome {
        Ok(remaining) => {
            let wait = match remaining {
                Remaining::Idle => IDLE_INTERVAL,
                Remaining::Nothing => schedule.after_success(1),
                Remaining::RecentChanges | Remaining::Reads => schedule.after_success(1).min(GRACE),
            };
            (wait, pull_reads::worst_failure(&session, id).await?)
        }
        Err(error) => {
            let failure = error.about(&forge.settings.org);
            tracing::warn!(forge = forge.name, error = %failure, "cannot compare pull requests; will retry");
            (schedule.after_refusal(&failure, error.requested_wait()), Some(failure))
        }
    };
    match failure {
        None => comparisons::forget_failure(&session, id).await?,
        Some(failure) => {
            if comparisons::record_failure(&session, id, &failure, schedule).await? {
                // A listing shows whether the whole forge or token has failed.
                forges::signal(&session, id).await?;
            }
        }
    }
    comparisons::postpone(&session, id, wait, is_draining).await
}

async fn compare(app: &App, forge: &Forge, mut run: ComparisonRun) -> Result<Remaining, ReadError> {
    let started = Instant::now();
    let repositories = update_selections(app, forge, &mut run).await?;
    let repositories = BTreeMap::from_iter(repositories.into_iter().map(|found| (found.upstream_id, found)));
    let mut upstream_ids = Vec::from_iter(repositories.keys().copied());
    if run.selections.is_empty() {
        upstream_ids.clear();
    }
    pull_reads::retain(&app.database.session().await?, run.connection_id, &upstream_ids).await?;
    if upstream_ids.is_empty() {
        return Ok(Remaining::Idle);
    }
    let client = forge.client(&app.database).await??;
    Comparer { app, forge, client, run, started, repositories, upstream_ids }.run().await
}

/// Notes since when each endpoint selects the connection's pull requests. Returns its repositories if any may do so.
async fn update_selections(
    app: &App,
    forge: &Forge,
    run: &mut ComparisonRun,
) -> Result<Vec<ComparedRepository>, DatabaseError> {
    let format = forge.settings.kind;
    let event = Relayed::pull_request(format);
    // The id and the last change of each endpoint that selects them.
    let mut selecting = Vec::new();
    for batch in endpoint_lists::all_batches(&app.database, false).await? {
        for endpoint in batch.read(&app.database, EndpointColumns::Subscription).await? {
            if relayed_events(&endpoint).is_some_and(|(forge, names)| forge == format && names.contains(&event.name)) {
                selecting.push((endpoint.endpoint_id, endpoint.updated_at));
            }
        }
    }
    let session = app.database.session().await?;
    let repositories = if selecting.is_empty() {
        Vec::new()
    } else {
        comparisons::repositories(&session, run.connection_id, &event.event_type()).await?
    };
    let matching = BTreeSet::from_iter(repositories.iter().flat_map(|repository| repository.endpoint_ids.clone()));
    selecting.retain(|(endpoint_id, _)| matching.contains(endpoint_id));
    let selections = BTreeMap::from_iter(selecting.into_iter().map(|(endpoint_id, updated_at)| {
        // A stored time is in the future after the database's clock was set back.
        let since = run.selections.get(&endpoint_id).map(|since| run.started_at.min(*since));
        // The change that made it select them was its last one at the latest.
        (endpoint_id, since.unwrap_or(updated_at.max(run.tracked_since)))
    }));
    if selections != run.selections {
        comparisons::save_selections(&session, run.connection_id, &selections).await?;
        run.selections = selections;
    }
    Ok(repositories)
}

impl ReadError {
    /// The error to store. `subject` is the organization, repository or pull request that could not be compared.
    fn about(&self, subject: &str) -> PollError {
        let message = format!("{subject}: {self}");
        match self {
            Self::Forge(error @ ForgeError::Rejected(_)) => PollError::rejected(message).because(error.cause()),
            Self::Forge(error) => PollError::unreachable(message).because(error.cause()),
            Self::Database(error) => PollError::unreachable(message).because(Cause::of_error(error)),
        }
    }

    fn requested_wait(&self) -> Option<Duration> {
        match self {
            Self::Forge(ForgeError::RateLimited(wait)) => Some(*wait),
            Self::Forge(_) | Self::Database(_) => None,
        }
    }
}

struct Comparer<'a> {
    app: &'a App,
    forge: &'a Forge,
    client: Client,
    run: ComparisonRun,
    /// The moment of `run.started_at`.
    started: Instant,
    /// By their ids in the forge.
    repositories: BTreeMap<i64, ComparedRepository>,
    upstream_ids: Vec<i64>,
}

impl Comparer<'_> {
    async fn run(&self) -> Result<Remaining, ReadError> {
        let mut searched = Ok(());
        let is_full_run = !self.run.is_draining || self.run.baseline_at.is_none();
        let lists = if is_full_run {
            // Everything else works without the search, so its error comes last.
            searched = self.search().await;
            self.sweep().await?;
            let lists = self.read_lists().await?;
            self.add_uncompared().await?;
            lists
        } else if self.due_lists().await?.is_empty() {
            Progress::Finished
        } else {
            Progress::Unfinished
        };
        let pulls = self.read_pulls().await?;
        searched?;
        let is_waiting =
            pull_reads::has_waiting_pull(&self.app.database.session().await?, self.run.connection_id).await?;
        Ok(match (pulls, lists) {
            (Progress::Unfinished, _) => Remaining::Reads,
            (Progress::Finished, Progress::Finished) if is_waiting => Remaining::RecentChanges,
            // A full run would read further lists faster than the budget allows. Only one other run comes first, so
            // that busy pull requests cannot hold up the lists.
            (Progress::Finished, _) if is_waiting && is_full_run => Remaining::Reads,
            (Progress::Finished | Progress::Failing, _) => Remaining::Nothing,
        })
    }

    /// How far the forge's clock is ahead of the database's.
    fn skew(&self) -> SignedDuration {
        let started_by_forge = self.client.clock().and_then(|clock| clock.checked_sub(self.started.elapsed()).ok());
        let skew = started_by_forge.map(|at| at.duration_since(self.run.started_at));
        skew.filter(|skew| skew.abs() > CLOCK_ERROR).unwrap_or(SignedDuration::ZERO)
    }

    /// Whether a change at this time, by the forge's clock, is too recent to be sure that its webhook is missing.
    fn is_recent(&self, updated_at: Timestamp) -> bool {
        let age = self.client.clock().unwrap_or(self.run.started_at).duration_since(updated_at);
        // A date in the future would otherwise never be compared.
        age.unsigned_abs() < GRACE
    }
}
