//! Reports each build as a commit status: pending, and then success, failure or error.

mod client;
pub(super) mod logs;
pub mod store;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use parking_lot::Mutex;
use serde_json::{Value, json};
use surehook_core::text::shortened;
use surehook_runtime::DatabaseError;
use tokio::sync::Notify;
use url::Url;

use self::client::{Failure, StatusClient};
use self::store::Report;
use super::Shared;
use super::supervisor::retry_statement;

/// The default name under which builds are reported.
pub const CONTEXT: &str = "surehook/receive";

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Keeps receivers that share a database from reporting one build out of order.
const LEASE: Duration = client::TIMEOUT.saturating_mul(2);
/// Short, because the sender's deadline runs again as soon as it can accept statuses.
const TRANSIENT_DELAY_MAX: Duration = Duration::from_secs(15);
const REJECTED_DELAY_MAX: Duration = Duration::from_secs(600);
const ABANDON_AFTER: Duration = Duration::from_secs(7 * 86_400);
/// GitHub's limit.
const DESCRIPTION_BYTES_MAX: usize = 140;

/// Where and how builds are reported.
pub struct ReportSettings {
    /// The root of the API, to which `/repos/…` is appended.
    pub api_url: Url,
    pub authorization: HeaderValue,
    pub context: String,
    /// The receiver's address in links to logs. Without it, logs are neither linked nor served.
    pub public_url: Option<Url>,
}

pub(super) struct Reporter {
    client: StatusClient,
    context: String,
    pub(super) public_url: Option<Url>,
    /// Notified when a build is queued, starts or ends.
    pub(super) changed: Notify,
    /// The reason for each repository whose last report failed.
    failing: Mutex<HashMap<String, String>>,
}

/// Sends reports until shutdown.
pub(super) async fn run(shared: Arc<Shared>) {
    if let Some(reporter) = &shared.reporter {
        shared.shutdown.run_until_cancelled(reporter.send_all(&shared)).await;
    }
}

impl Reporter {
    pub(super) fn new(ReportSettings { api_url, authorization, context, public_url }: ReportSettings) -> Self {
        let client = StatusClient::new(api_url, authorization);
        Self { client, context, public_url, changed: Notify::new(), failing: Mutex::default() }
    }

    /// A warning for the response to a webhook, which the sender quotes when it gets no status.
    pub(super) fn warning(&self, repository: &str) -> Option<String> {
        self.failing.lock().get(repository).map(|reason| format!("cannot report commit statuses: {reason}"))
    }

    async fn send_all(&self, shared: &Shared) {
        let database = &shared.database;
        let receiver_id = shared.receiver_id;
        // A restart may have corrected the URL or the token.
        retry_statement(shared, || store::retry_now(database, receiver_id)).await;
        while let Some(claimed) = retry_statement(shared, || store::claim(database, receiver_id, LEASE)).await {
            let Some(report) = claimed else {
                let _ = tokio::time::timeout(POLL_INTERVAL, self.changed.notified()).await;
                continue;
            };
            let failure = self.send(&report).await.err();
            retry_statement(shared, || record(shared, &report, failure.as_ref())).await;
        }
    }

    async fn send(&self, report: &Report) -> Result<(), Failure> {
        let Report { build_id, repository, commit, .. } = report;
        let result = self.client.create(repository, commit, &self.status(report)).await;
        if let Err(Failure { reason, .. }) = &result {
            tracing::warn!(build_id, failures = report.failures + 1, reason, "cannot report a build's status");
            self.failing.lock().insert(repository.clone(), reason.clone());
        } else {
            self.failing.lock().remove(repository);
        }
        result
    }

    fn status(&self, report: &Report) -> Value {
        // A build has a note only if it did not end by itself.
        let (state, outcome) = match (report.state.as_str(), &report.note, report.exit_code) {
            ("queued" | "running", ..) => ("pending", report.state.clone()),
            (_, Some(note), _) => ("error", note.clone()),
            (_, None, Some(0)) => ("success", "passed".to_owned()),
            (_, None, Some(code)) => ("failure", format!("failed with exit code {code}")),
            (_, None, None) => ("error", format!("killed by signal {}", report.exit_signal.unwrap_or_default())),
        };
        let description = format!("Build {}: {outcome}", report.build_id);
        let description = shortened(&description, DESCRIPTION_BYTES_MAX).0;
        let mut status = json!({ "state": state, "context": self.context, "description": description });
        if let Some(public_url) = self.public_url.as_ref().filter(|_| report.state != "queued") {
            status["target_url"] = logs::link(public_url, report).as_str().into();
        }
        status
    }
}

async fn record(shared: &Shared, report: &Report, failure: Option<&Failure>) -> Result<(), DatabaseError> {
    let Some(failure) = failure else { return store::record_success(&shared.database, report).await };
    let delay_max = if failure.is_transient { TRANSIENT_DELAY_MAX } else { REJECTED_DELAY_MAX };
    let delay = Duration::from_secs(1 << report.failures.clamp(0, 16)).min(delay_max);
    store::record_failure(&shared.database, report.build_id, &failure.reason, delay, ABANDON_AFTER).await
}

/// Appends escaped segments to the path of an HTTP URL.
fn below<'s>(base: &Url, segments: impl IntoIterator<Item = &'s str>) -> Url {
    let mut url = base.clone();
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    url
}
