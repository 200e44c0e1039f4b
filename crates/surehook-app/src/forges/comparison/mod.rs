//! Compares a connection's pull requests with what was relayed, and sends the events that are missing.
//!
//! A run lists what has changed since the previous one, and `pull` compares each of those. The first run records all
//! open pull requests as a baseline. Every step can be repeated, also by two servers at once.

mod pull;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use surehook_capture::payload::relayed::Relayed;
use surehook_capture::routing::configure::relayed_events;
use surehook_core::model::forge::ForgeError;
use surehook_core::model::message::Message;
use surehook_forge::{Client, ListedPull, Profile};
use surehook_outbox::DatabaseError;
use surehook_outbox::internal::endpoints;
use surehook_store::forges::comparisons::{self, ComparedRepository, ComparisonRun};
use surehook_store::forges::pull_requests::{self, PullKey};
use surehook_store::forges::{self, Forge, pushers};
use uuid::Uuid;

use self::pull::{Candidate, Compared};
use super::listing::CLOCK_ERROR;
use crate::App;

/// A change is left to the forge's own webhook for this long.
const GRACE: Duration = Duration::from_secs(10);
/// Each listing goes this far behind the position, because GitHub's search index lags and pages can shift.
const OVERLAP_S: i64 = 900;
/// A listing starts at a multiple of this, so that most requests are conditional.
const ROUNDING_S: i64 = 300;
/// GitHub allows 30 searches a minute.
const INTERVAL_MIN: Duration = Duration::from_secs(5);
const INTERVAL_MAX: Duration = Duration::from_secs(300);
/// The wait for an endpoint that selects pull requests. Its baseline should follow soon.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(60);
/// With [`GRACE`] between runs, this stays below GitHub's 900 requests a minute.
const READS_PER_RUN_MAX: usize = 100;
const FAILED_READS_PER_RUN_MAX: usize = 5;
/// A failure that may be transient gets an alert after this time.
const ALERT_AFTER: Duration = Duration::from_secs(300);

#[derive(Debug, thiserror::Error)]
enum ComparisonError {
    /// With the repository or pull request that could not be read.
    #[error("{0}: {1}")]
    Forge(String, ForgeError),
    #[error(transparent)]
    Database(#[from] DatabaseError),
}

/// Makes all comparisons due, because webhooks may have been missed.
pub async fn request_all(app: &App) -> Result<(), DatabaseError> {
    comparisons::request_all(&app.database.session().await?).await
}

/// Claims the comparisons that are due, except for the connections in `running`.
pub async fn claim_due(app: &App, running: &[Uuid]) -> Result<Vec<ComparisonRun>, DatabaseError> {
    comparisons::start_due(&app.database.session().await?, running).await
}

/// Deletes the expired pull requests and pushers of all connections.
pub async fn remove_expired(app: &App) -> Result<(), DatabaseError> {
    let session = app.database.session().await?;
    pull_requests::remove_expired(&session).await?;
    pushers::remove_expired(&session).await
}

/// Runs a claimed comparison, and schedules the next one. A failure of the forge is recorded in the connection.
pub async fn run(app: &App, mut run: ComparisonRun) -> Result<(), DatabaseError> {
    let id = run.connection_id;
    let Some(forge) = forges::find(&app.database.session().await?, id).await? else { return Ok(()) };
    let repositories = update_selections(app, &forge, &mut run).await?;
    let interval = forge.schedule().after_listing(1).clamp(INTERVAL_MIN, INTERVAL_MAX);
    let mut intervals = 1;
    let outcome = if run.selections.is_empty() {
        Ok(IDLE_INTERVAL)
    } else {
        let client = forge.client(&app.database).await?;
        match client {
            Ok(client) => {
                Comparer { app, forge: &forge, client, run, repositories, interval }.run(&mut intervals).await
            }
            Err(error) => Err(ComparisonError::Forge(forge.settings.org.clone(), error)),
        }
    };
    let session = app.database.session().await?;
    let wait = match outcome {
        Ok(wait) => comparisons::forget_failure(&session, id).await.map(|()| wait)?,
        Err(ComparisonError::Database(error)) => return Err(error),
        // If it lasts, the connection's listings report it. The client makes no request before a longer wait has ended.
        Err(ComparisonError::Forge(_, ForgeError::RateLimited(wait))) => wait.clamp(INTERVAL_MIN, INTERVAL_MAX),
        Err(ref failure @ ComparisonError::Forge(_, ref cause)) => {
            tracing::warn!(forge = forge.name, error = %failure, "cannot compare pull requests; will retry");
            let alert_after = if matches!(cause, ForgeError::Rejected(_)) { Duration::ZERO } else { ALERT_AFTER };
            let error = Message::from(failure.to_string()).because(cause.cause());
            if comparisons::record_failure(&session, id, &error, alert_after).await? {
                // A listing shows whether the whole forge or token has failed.
                forges::signal(&session, id).await?;
            }
            interval.min(RETRY_AFTER_MAX) * intervals
        }
    };
    comparisons::postpone(&session, id, wait).await
}

/// Notes since when each endpoint selects the connection's pull requests. Returns its repositories if any may do so.
async fn update_selections(
    app: &App,
    forge: &Forge,
    run: &mut ComparisonRun,
) -> Result<Vec<ComparedRepository>, DatabaseError> {
    let format = forge.settings.kind;
    let event = Relayed::pull_request(format);
    let mut selecting = endpoints::list(&app.database, false).await?;
    selecting.retain(|endpoint| {
        relayed_events(endpoint).is_some_and(|(forge, names)| forge == format && names.contains(&event.name()))
    });
    let session = app.database.session().await?;
    let repositories = if selecting.is_empty() {
        Vec::new()
    } else {
        comparisons::repositories(&session, run.connection_id, &event.event_type()).await?
    };
    let matching = BTreeSet::from_iter(repositories.iter().flat_map(|repository| repository.endpoint_ids.clone()));
    selecting.retain(|endpoint| matching.contains(&endpoint.endpoint_id));
    let selections = BTreeMap::from_iter(selecting.iter().map(|endpoint| {
        // A stored time is in the future after the database's clock was set back.
        let since = run.selections.get(&endpoint.endpoint_id).map(|since| run.started_at.min(*since));
        // The change that made it select them was its last one at the latest.
        (endpoint.endpoint_id, since.unwrap_or(endpoint.updated_at.max(run.tracked_since)))
    }));
    if selections != run.selections {
        comparisons::save_selections(&session, run.connection_id, &selections).await?;
        run.selections = selections;
    }
    Ok(repositories)
}

struct Comparer<'a> {
    app: &'a App,
    forge: &'a Forge,
    client: Client,
    run: ComparisonRun,
    repositories: Vec<ComparedRepository>,
    interval: Duration,
}

impl Comparer<'_> {
    /// Returns the wait until the next run. Sets `intervals` to the number that its requests are worth, even if it fails.
    async fn run(&self, intervals: &mut u32) -> Result<Duration, ComparisonError> {
        let started = std::time::Instant::now();
        let mut errors = Vec::new();
        let (listed, cost) = self.list(&mut errors).await?;
        *intervals = cost;
        let errors_max = errors.len() + FAILED_READS_PER_RUN_MAX;
        let started_by_forge = self.client.clock().and_then(|clock| clock.checked_sub(started.elapsed()).ok());
        let skew = started_by_forge.map(|at| at.duration_since(self.run.started_at));
        let skew = skew.filter(|skew| skew.abs() > CLOCK_ERROR).unwrap_or(SignedDuration::ZERO);
        let mut is_waiting = false;
        let mut candidates = self.candidates(listed).await?;
        candidates.retain(|candidate| {
            let must_wait = self.must_wait(candidate);
            is_waiting |= must_wait;
            !must_wait
        });
        let is_complete = candidates.len() <= READS_PER_RUN_MAX;
        for candidate in candidates.iter().take(READS_PER_RUN_MAX) {
            match self.compare(candidate, skew).await {
                Ok(Compared::Done) => {}
                Ok(Compared::Later) => is_waiting = true,
                Err(error @ (ComparisonError::Database(_) | ComparisonError::Forge(_, ForgeError::RateLimited(_)))) => {
                    return Err(error);
                }
                // One that cannot be read must not hold up the others.
                Err(error) => errors.push(error),
            }
            if errors.len() >= errors_max {
                break;
            }
        }
        if let Some(error) = errors.into_iter().next() {
            return Err(error);
        }
        if is_complete {
            // The overlap covers those that wait. Those of a new repository stay ahead until a listing has found it.
            let listed_until = (self.run.started_at + skew).min(self.forge.listed_at);
            comparisons::advance(&self.app.database.session().await?, &self.run, listed_until).await?;
        }
        let wait = self.interval * cost;
        // Without a search, waiting changes alone do not justify a request for every repository.
        let is_urgent = !is_complete || (is_waiting && cost == 1);
        Ok(if is_urgent { wait.min(GRACE) } else { wait })
    }

    /// Returns the pull requests that may have changed, and the number of intervals that the requests are worth.
    /// The failures of single repositories are added to `errors`.
    async fn list(&self, errors: &mut Vec<ComparisonError>) -> Result<(Vec<ListedPull>, u32), ComparisonError> {
        let since = self.run.listed_until.and_then(|until| {
            let second = until.as_second() - OVERLAP_S;
            Timestamp::from_second(second - second.rem_euclid(ROUNDING_S)).ok()
        });
        let searched = self.client.pull_requests(since).await;
        if let Some(listed) =
            searched.map_err(|error| ComparisonError::Forge(self.forge.settings.org.clone(), error))?
        {
            return Ok((listed, 1));
        }
        let mut listed = Vec::new();
        let mut failures_in_a_row = 0;
        for ComparedRepository { upstream_id, name, .. } in &self.repositories {
            match self.client.pull_requests_of(*upstream_id, name, since).await {
                Ok(pulls) => {
                    listed.extend(pulls);
                    failures_in_a_row = 0;
                }
                Err(error @ ForgeError::RateLimited(_)) => return Err(ComparisonError::Forge(name.clone(), error)),
                Err(error) => {
                    errors.push(ComparisonError::Forge(name.clone(), error));
                    failures_in_a_row += 1;
                }
            }
            // So many failures concern the token or the forge.
            if failures_in_a_row == FAILED_READS_PER_RUN_MAX {
                return Err(errors.remove(0));
            }
        }
        let per_interval = Profile::of(self.forge.settings.kind).compared_repositories_per_interval;
        let intervals = self.repositories.len().div_ceil(per_interval).max(1);
        Ok((listed, intervals.try_into().unwrap_or(1)))
    }

    /// The pull requests to read, oldest change first.
    ///
    /// They include those that only a webhook has shown, because GitHub's search omits what the token may not read.
    async fn candidates(&self, listed: Vec<ListedPull>) -> Result<Vec<Candidate<'_>>, DatabaseError> {
        let connection_id = self.run.connection_id;
        let by_id = BTreeMap::from_iter(self.repositories.iter().map(|found| (found.upstream_id, found)));
        let by_name = BTreeMap::from_iter(self.repositories.iter().map(|found| (found.name.to_lowercase(), found)));
        let mut changed = BTreeMap::new();
        for pull in listed {
            let repository = match pull.repository_id {
                Some(id) => by_id.get(&id),
                None => pull.repository_name.as_ref().and_then(|name| by_name.get(&name.to_lowercase())),
            };
            if let Some(repository) = repository {
                changed
                    .insert(PullKey { connection_id, upstream_id: repository.upstream_id, number: pull.number }, pull);
            }
        }
        let mut keys = Vec::from_iter(changed.keys().copied());
        let mut recorded = pull_requests::to_compare(&self.app.database.session().await?, connection_id, &keys).await?;
        keys.extend(recorded.keys().filter(|key| !changed.contains_key(key)));
        let candidates = keys.into_iter().filter_map(|key| {
            let repository = *by_id.get(&key.upstream_id)?;
            Candidate::new(key, repository, changed.get(&key), recorded.remove(&key))
        });
        let mut candidates = Vec::from_iter(candidates);
        candidates.sort_by_key(|candidate| candidate.updated_at);
        Ok(candidates)
    }

    /// Whether a change at this time, by the forge's clock, is too recent to be sure that its webhook is missing.
    fn is_recent(&self, updated_at: Timestamp) -> bool {
        let age = self.client.clock().unwrap_or(self.run.started_at).duration_since(updated_at);
        // A date in the future would otherwise never be compared.
        age.unsigned_abs() < GRACE
    }

    /// The baseline cannot wait, because it would miss a push that follows.
    fn must_wait(&self, candidate: &Candidate<'_>) -> bool {
        self.is_recent(candidate.updated_at) && (candidate.recorded.is_some() || self.run.baseline_at.is_some())
    }
}
