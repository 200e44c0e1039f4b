//! `/healthz`, `/readyz`, `/readyz/git` and `/metrics`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use surehook_app::alerts::loops::LoopHealth;
use surehook_app::builds::sql::start_times;
use surehook_app::health::sql::{delivery, gauges};
use surehook_app::{App, access};
use surehook_capture::capture::storage::read_id;
use surehook_core::files::Space;
use surehook_core::model::alerts::problem::{Kind, LocalProblems};
use surehook_core::telemetry::metrics::{BUSY_TABLES, CONTENT_TYPE, Metrics, Retention};
use surehook_core::telemetry::{endpoints, sections};
use surehook_outbox::store::publishing::unmatched::unmatched_events;
use surehook_outbox::store::retention;
use surehook_runtime::postgres::pause::{self, PauseState};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::alerts;
use surehook_store::forges::remotes;
use surehook_store::installation::leases::Lease;
use surehook_store::repositories::watches;
use uuid::Uuid;

use crate::api::{Problem, bearer_token};

/// Probes and scrapes must not hang when the database does. The limit applies to getting a connection and to each
/// query, because their sum is no sign of a hang.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// Anyone can call these routes, so they must not take the connections that captures need.
const PROBE_CONNECTIONS_MAX: usize = 1;
const SCRAPE_CONNECTIONS_MAX: usize = 2;

/// Without these loops, webhooks are not delivered or are late. `worker` covers all loops of a worker.
const ESSENTIAL_LOOPS: [&str; 2] = ["worker", "scan"];
/// With one of these problems, pushes fail.
const DISABLING_KINDS: [Kind; 3] = [Kind::DiskFull, Kind::DatabaseUnwritable, Kind::FilesInaccessible];
const STANDBY: &str = "standby: another server is active for this storage";

/// The state that the routes report.
#[derive(Clone)]
pub struct Health {
    pub database: Database,
    pub metrics: Metrics,
    pub loops: LoopHealth,
    /// The id and the root of the storage that this process serves.
    pub storage: Option<(Uuid, PathBuf)>,
    pub lease: Option<Lease>,
    pub problems: LocalProblems,
    /// The most endpoints that get their own metrics.
    pub endpoints_max: u16,
    /// False during shutdown, and once the work has stopped in a replaced database.
    pub ready: Arc<AtomicBool>,
}

pub fn probe_router(mut state: Health) -> Router {
    state.database = state.database.with_quota(PROBE_CONNECTIONS_MAX);
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(ready))
        .route("/readyz/git", get(ready_for_git))
        .with_state(state)
}

/// Which series a scrape gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Series {
    /// No label names an endpoint or an event type, because those often name a customer or a repository.
    Totals,
    All,
}

/// Serves `/metrics`. A scrape gets the series `without_token`, or all of them with an admin token.
pub fn metrics_router(mut state: Health, without_token: Series) -> Router {
    state.database = state.database.with_quota(SCRAPE_CONNECTIONS_MAX);
    Router::new().route("/metrics", get(metrics)).with_state((state, without_token))
}

/// Succeeds only on the active server of a storage, and only if that is ready.
async fn ready_for_git(State(health): State<Health>) -> Response {
    let reason = match &health.lease {
        None => "a worker does not serve Git",
        Some(lease) if !lease.is_active() => STANDBY,
        // A server that was paused has not noticed yet that it lost the lease.
        Some(lease) => match tokio::time::timeout(QUERY_TIMEOUT, lease.is_held(&health.database)).await {
            Ok(Ok(true)) => return ready(State(health.clone())).await,
            Ok(Ok(false)) => STANDBY,
            Ok(Err(_)) | Err(_) => "the database is unavailable",
        },
    };
    (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response()
}

/// Ready means that this process can do its job. The client is not authenticated, so no reason names a path or a host.
async fn ready(State(health): State<Health>) -> Response {
    let state = pause::last_state(&health.database);
    if !health.ready.load(Ordering::SeqCst) {
        let reason = state.problem().unwrap_or("stopping");
        return (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response();
    }
    let ping = async {
        let session = with_timeout(health.database.session()).await?;
        with_timeout(gauges::ping(&session)).await
    };
    let (ping, storage) = tokio::join!(ping, check_storage(health.storage.clone()));
    let (slow, failures): (Vec<_>, Vec<_>) =
        health.loops.liveness.failures().into_iter().partition(|failure| failure.is_slow);
    let mut reasons = Vec::new();
    if let Err(reason) = ping {
        reasons.push(reason);
    } else {
        let stalled = health.loops.stalled().into_iter();
        reasons.extend(stalled.map(|name| format!("the {name} loop is stalled")));
        let failures = failures.iter();
        reasons.extend(failures.map(|failure| format!("the {} loop keeps failing: {}", failure.name, failure.cause)));
    }
    let storage_subject = health.storage.as_ref().map(|(storage_id, _)| storage_id.to_string());
    let mut problems = health.problems.all();
    // The files of one repository or watch keep no other from working.
    problems.retain(|problem| {
        problem.kind != Kind::FilesInaccessible || Some(&problem.subject) == storage_subject.as_ref()
    });
    let kinds: BTreeSet<Kind> = problems.iter().map(|problem| problem.kind).chain(storage).collect();
    let disabling = kinds.into_iter().filter(|kind| DISABLING_KINDS.contains(kind) || Some(*kind) == storage);
    reasons.extend(disabling.map(|kind| format!("{}: {}", kind.name(), kind.cause())));
    if health.loops.self_check.is_storage_failing() {
        reasons.push(format!("{}: the storage cannot be used", Kind::SelfCheckFailing.name()));
    }
    let down = health.loops.loops.down();
    // Only a process that was paused on purpose is still running in a replaced database.
    let awaits_decision = matches!(state, PauseState::Copy | PauseState::NewAddress | PauseState::Reverted);
    // A server still accepts pushes on a slow database or a copy, and a load balancer would otherwise drop all servers at once.
    let is_server = health.lease.is_some();
    let is_ready = reasons.is_empty()
        && (is_server || (slow.is_empty() && !awaits_decision))
        && !down.iter().any(|(name, _)| ESSENTIAL_LOOPS.contains(name));
    reasons.extend(state.problem().map(str::to_owned));
    reasons.extend(slow.into_iter().map(|failure| failure.cause));
    reasons.extend(down.iter().map(|(name, _)| format!("{name} is down and restarting")));
    if health.lease.as_ref().is_some_and(|lease| !lease.is_active()) {
        reasons.push(STANDBY.to_owned());
    }
    let text: String = reasons.iter().flat_map(|reason| [reason.as_str(), "\n"]).collect();
    if is_ready {
        format!("ready\n{text}").into_response()
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, text).into_response()
    }
}

/// The problem of the storage, if it has one.
async fn check_storage(storage: Option<(Uuid, PathBuf)>) -> Option<Kind> {
    let (storage_id, root) = storage?;
    let path = root.clone();
    let check = surehook_core::blocking::probe(&path, move || {
        if read_id(&root).ok().flatten() != Some(storage_id) {
            return Some(Kind::StorageUnavailable);
        }
        Space::of(&root).is_ok_and(Space::is_full).then_some(Kind::DiskFull)
    });
    match tokio::time::timeout(QUERY_TIMEOUT, check).await {
        Ok(Ok(problem)) => problem,
        Ok(Err(_)) | Err(_) => Some(Kind::StorageUnavailable),
    }
}

async fn metrics(State((health, without_token)): State<(Health, Series)>, request: Parts) -> Response {
    // A scraper may also send a token that is meant for a proxy.
    let token = bearer_token(&request).ok().filter(|token| access::is_meant_for_surehook(token));
    let series = match token {
        Some(token) if without_token == Series::Totals => match require_admin(&health.database, token).await {
            Ok(()) => Series::All,
            // With the totals instead, the alerts about single endpoints would stop unnoticed.
            Err(problem) => return problem.into_response(),
        },
        _ => without_token,
    };
    match scrape(&health, series).await {
        Ok(text) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")).into_response(),
    }
}

async fn require_admin(database: &Database, token: &str) -> Result<(), Problem> {
    let system = App::new(database.clone());
    let caller = tokio::time::timeout(QUERY_TIMEOUT, access::authenticate(&system, token)).await;
    let caller =
        caller.map_err(|_| Problem::new(StatusCode::SERVICE_UNAVAILABLE, "The database is unavailable."))??;
    caller.admin()?;
    Ok(())
}

async fn scrape(health: &Health, series: Series) -> Result<Vec<u8>, String> {
    let endpoints_max = if series == Series::All { health.endpoints_max } else { 0 };
    let session = with_timeout(health.database.session()).await?;
    let mut held = with_timeout(retention::count_pinned(&session)).await?;
    let lag_s = with_timeout(retention::read_status(&session)).await?.lag_s;
    let totals = with_timeout(delivery::totals(&session)).await?;
    let per_endpoint = with_timeout(delivery::of_oldest_endpoints(&session, endpoints_max)).await?;
    let gauges = with_timeout(gauges::gauges(&session, totals, per_endpoint)).await?;
    let bloat = with_timeout(gauges::bloat(&session, &BUSY_TABLES)).await?;
    let starts = with_timeout(start_times::read(&session, sections::BUILD_STARTS_PERIOD_S, None)).await?;
    let watches = with_timeout(watches::gauges(&session)).await?;
    let remotes = with_timeout(remotes::polls::gauges(&session)).await?;
    let alerts = with_timeout(alerts::count_open(&session)).await?;
    let mut unmatched_counts = with_timeout(unmatched_events(&session)).await?;
    drop(session);

    // Prometheus treats an empty label as an absent one.
    if series == Series::Totals {
        held = sum_by_reason(held);
        unmatched_counts = vec![(String::new(), unmatched_counts.iter().map(|(_, events)| events).sum())];
    }

    let page = health.metrics.render(&gauges, &bloat, &alerts, &Retention { lag_s, held });
    let page = page.and_then(|page| endpoints::append_to(page, &gauges));
    let page = page.and_then(|page| sections::append_build_starts(page, starts.p50_ms, starts.p95_ms));
    let page = page.and_then(|page| sections::append_problems(page, &alerts, &health.problems.all()));
    let page = page.and_then(|page| sections::append_unmatched_events(page, &unmatched_counts));
    let is_active = health.lease.as_ref().is_some_and(Lease::is_active);
    let page = page.and_then(|page| sections::append_role(page, is_active));
    page.and_then(|page| remotes.append_to(watches.append_to(page)?)).map_err(|error| error.to_string())
}

/// Adds up the held weeks of all endpoints, and leaves the endpoint's name empty.
fn sum_by_reason(held: Vec<(String, String, i64)>) -> Vec<(String, String, i64)> {
    let mut sums = BTreeMap::<String, i64>::new();
    for (reason, _, weeks) in held {
        *sums.entry(reason).or_default() += weeks;
    }
    sums.into_iter().map(|(reason, weeks)| (reason, String::new(), weeks)).collect()
}

/// Runs a query with a timeout. The error is safe to show to unauthenticated clients.
async fn with_timeout<T>(query: impl Future<Output = Result<T, DatabaseError>>) -> Result<T, String> {
    match tokio::time::timeout(QUERY_TIMEOUT, query).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => Err(unavailable(&error)),
        Err(_) => Err(format!("the database did not respond within {QUERY_TIMEOUT:?}")),
    }
}

fn unavailable(error: &DatabaseError) -> String {
    tracing::debug!(error = error as &dyn std::error::Error, "a health query failed");
    "the database is unavailable".into()
}
