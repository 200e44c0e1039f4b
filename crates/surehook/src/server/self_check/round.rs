//! One round of the self-check: sends one event through the whole path of this process, step by step.
//!
//! Each other alert detects one known failure. A real push also finds those that nobody has listed. It does not run a
//! worker's loops or use its connections to receivers; liveness and the alerts about endpoints cover those.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::{Body, Bytes};
use gix::bstr::ByteSlice as _;
use http::{Request, StatusCode, header};
use jiff::Timestamp;
use parking_lot::Mutex;
use surehook_capture::capture::prepared::PreparedUpdate;
use surehook_capture::capture::self_check::CheckRepository;
use surehook_capture::repository::hosted::Storage;
use surehook_core::blocking;
use surehook_core::listener::LoopbackClient;
use surehook_core::model::alerts::problem::{Cause, LocalProblems};
use surehook_core::model::installation::self_check::Step;
use surehook_git::command::Git;
use surehook_git::{pktline, ref_lock};
use surehook_outbox::model::random::generate_secret;
use surehook_outbox::store::installation::encryption::{key_id, require_key};
use surehook_outbox::store::lanes::rehearsal::{EVENT_TYPE, RehearsedDelivery, TemporaryEndpoint};
use surehook_outbox::store::publishing::batch::RoutedBatch;
use surehook_outbox::store::publishing::enqueue::NewEvent;
use surehook_runtime::error::error_chain;
use surehook_runtime::{Database, DatabaseError, MasterKeys};
use surehook_store::alerts::blockers::{self, Blocker};
use surehook_store::installation::leases::Lease;
use surehook_store::installation::self_checks;
use surehook_web::git::{GitHttpSettings, GitService};
use surehook_webhook::Secret;
use surehook_webhook::receiver::TOLERANCE_S;
use uuid::Uuid;

use super::routes::{self, CheckBackend, CheckRoute, Expected};

/// A push that takes longer is killed, so that a git that hangs cannot keep the check from passing again.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const KILL_GRACE: Duration = Duration::from_secs(1);
const LOCK_POLL_EVERY: Duration = Duration::from_millis(250);
const BRANCH: &str = "refs/heads/main";
const COMMIT: &str = "92170ea8c133267bc1cfd8259c4de5a271757384";
/// The output of `git pack-objects` for that commit and its empty tree.
const PACK: &[u8] = b"\
    \x50\x41\x43\x4b\x00\x00\x00\x02\x00\x00\x00\x02\x93\x07\x78\x9c\x6d\xc9\x41\x0a\xc3\x20\x10\x05\xd0\xbd\xa7\x98\
    \x7d\x28\x0c\x32\x8a\x42\xe9\x25\x7a\x82\xcc\xe4\x8b\xc1\x04\xc1\x9a\xfb\x27\x07\xe8\xdb\xbe\x39\x00\x12\x4d\x3e\
    \x6c\x16\xc5\x9b\x46\x68\x5e\x39\x32\x82\x68\x49\x5b\xcc\x3e\xa5\xa2\x80\x64\x16\xb7\x5e\xb3\xf6\x41\xbf\x6b\xa0\
    \xf6\xde\xe8\xfd\x21\xa6\x85\x1f\xce\xfa\x79\xee\x73\xe2\xff\xba\x2f\x8e\xf2\xb2\x0a\x6b\xee\x06\xd9\x8c\x22\x59\
    \x20\x78\x9c\x03\x00\x00\x00\x00\x01\xd6\xa9\x17\x51\x83\xfa\xcc\xed\xdf\x08\xe9\xf1\xc9\x4f\x92\xca\x7c\x6d\xa3\
    \x04";

/// The parts of a process that the check uses.
pub(in crate::server) struct CheckedProcess {
    /// Also the id of its internal repository.
    pub(in crate::server) id: Uuid,
    pub(in crate::server) database: Database,
    /// A worker may have none.
    pub(in crate::server) listener: Option<LoopbackClient>,
    pub(in crate::server) route: CheckRoute,
    /// A worker has none.
    pub(in crate::server) storage: Option<CheckedStorage>,
}

pub(in crate::server) struct CheckedStorage {
    pub(in crate::server) storage: Storage,
    pub(in crate::server) git: Git,
    pub(in crate::server) lease: Lease,
}

/// Why a step failed. Alerts send it to third parties.
pub(super) struct StepError {
    pub(super) text: String,
    pub(super) cause: Cause,
}

/// The steps that a round has begun. Clones share them, so they can be read while the round hangs.
#[derive(Clone, Default)]
pub(super) struct StepLog(Arc<Mutex<Vec<(Step, Instant)>>>);

struct Round<'a> {
    process: &'a CheckedProcess,
    log: &'a StepLog,
    /// The signing secret of the webhook.
    secret: Secret,
}

/// Runs every step, and stores their times if all pass. It may never return.
pub(super) async fn run(process: Arc<CheckedProcess>, log: StepLog) -> Result<(), StepError> {
    let secret = generate_secret().map_err(|error| StepError::new(format!("cannot generate a secret: {error}")))?;
    let round = Round { process: &process, log: &log, secret };
    let pushed = match &process.storage {
        Some(storage) => Some(Box::pin(round.push_and_read(storage)).await?),
        None => round.reach_listener().await.map(|()| None)?,
    };
    round.wait_for_locks().await?;
    let delivery = Box::pin(round.capture_and_claim(pushed)).await?;
    log.begin(Step::Commit);
    let now = self_checks::touch(&process.database, process.id).await?;
    log.begin(Step::Clock);
    compare_clocks(now, Timestamp::now())?;
    round.send_webhook(&delivery, now).await?;
    // Storing the result is another commit.
    log.begin(Step::Commit);
    Ok(self_checks::save(&process.database.session().await?, process.id, &log.passed(), None).await?)
}

impl Round<'_> {
    async fn push_and_read(&self, checked: &CheckedStorage) -> Result<(CheckRepository, PreparedUpdate), StepError> {
        let Storage { root, storage_id, .. } = &checked.storage;
        self.log.begin(Step::Storage);
        let repository = CheckRepository::create(root, *storage_id, checked.git.clone(), self.process.id).await?;
        self.reach_listener().await?;
        self.push(checked, &repository).await?;
        self.log.begin(Step::Sync);
        let update = repository.read().await?;
        repository.remove().await?;
        Ok((repository, update))
    }

    async fn reach_listener(&self) -> Result<(), StepError> {
        if self.process.listener.is_some() {
            self.log.begin(Step::Listener);
            self.send(Request::get("/healthz").body(Body::empty())?).await?;
        }
        Ok(())
    }

    /// Uses a Git service of its own, so that it takes no slot and its success clears no failure of a user's push.
    async fn push(&self, checked: &CheckedStorage, repository: &CheckRepository) -> Result<(), StepError> {
        self.log.begin(Step::Push);
        let backend = CheckBackend {
            repository_id: repository.id,
            path: repository.path.clone(),
            ref_lock_file: checked.storage.root.join(ref_lock::FILE),
        };
        let failures = LocalProblems::default();
        let settings = GitHttpSettings::default();
        let service = GitService::new(failures.clone(), checked.git.clone(), Arc::new(backend), settings);
        let command = format!("{:040} {COMMIT} {BRANCH}\0 report-status side-band-64k", 0);
        let body = [&pktline::packet(command.as_bytes())[..], pktline::FLUSH, PACK].concat();
        let request = Request::post(self.process.route.expect(Expected::Push(service.clone())))
            .header(header::CONTENT_TYPE, "application/x-git-receive-pack-request");
        let report = self.send(request.body(body.into())?).await;
        // A process that waits for a hung disk survives the kill. No other round may start before it has ended.
        service.stop(KILL_GRACE).await;
        while service.running() > 0 {
            service.stop(KILL_GRACE).await;
        }
        if let Some(problem) = failures.reported().pop() {
            return Err(StepError { text: problem.details, cause: problem.cause });
        }
        let report = report?;
        if report.contains_str(format!("ok {BRANCH}")) {
            return Ok(());
        }
        let packets = report.strip_suffix(pktline::FLUSH).unwrap_or(&report);
        // A packet starts with four digits for its length.
        Err(StepError::new(format!("git did not accept the push: {}", printable(packets.get(4..).unwrap_or_default()))))
    }

    /// Covers the tables and rows that this round does not use, such as those of forges and of users' repositories.
    async fn wait_for_locks(&self) -> Result<(), StepError> {
        self.log.begin(Step::Locks);
        let kinds = [Blocker::TableLock, Blocker::RowLock];
        while !blockers::list(&self.process.database, &kinds).await?.is_empty() {
            tokio::time::sleep(LOCK_POLL_EVERY).await;
        }
        Ok(())
    }

    /// Writes and claims the event in one transaction, and rolls it back. A worker has no push, and enqueues an event.
    async fn capture_and_claim(
        &self,
        pushed: Option<(CheckRepository, PreparedUpdate)>,
    ) -> Result<RehearsedDelivery, StepError> {
        let CheckedProcess { id, database, storage, .. } = self.process;
        let lease = storage.as_ref().map(|storage| &storage.lease);
        if pushed.is_some() {
            self.log.begin(Step::Authorize);
            self_checks::authorize(database, surehook_capture::capture::accept::SELF_CHECK_GROUP).await?;
        }
        self.log.begin(Step::Keys);
        let mut session = database.session().await?;
        require_key(&session).await?;
        if let (Some(keys), Some(key_id)) = (database.settings().master_keys(), key_id(&session).await?) {
            check_key_file(keys, key_id).await?;
        }
        self.log.begin(Step::Capture);
        let transaction = self_checks::begin(&mut session).await?;
        if let Some(lease) = lease.filter(|lease| lease.is_active()) {
            lease.enter_fence(&transaction).await?;
        }
        let endpoint = TemporaryEndpoint::add(&transaction, *id, &self.secret).await?;
        if let Some(((repository, update), lease)) = pushed.zip(lease) {
            repository.capture(&transaction, &update, lease).await?;
        } else {
            let aggregate_id = &id.to_string();
            let event = NewEvent { event_type: EVENT_TYPE, aggregate_id, payload: b"{}", ..NewEvent::default() };
            RoutedBatch::default().record(&transaction, &[event], &[]).await?;
        }
        self.log.begin(Step::Claim);
        let delivery = endpoint.claim(&transaction).await?;
        self_checks::roll_back(transaction).await?;
        Ok(delivery)
    }

    async fn send_webhook(&self, delivery: &RehearsedDelivery, now: Timestamp) -> Result<(), StepError> {
        self.log.begin(Step::Webhook);
        let mut request = delivery.request(now).map_err(StepError::new)?.map(Body::new);
        if self.process.listener.is_none() {
            return routes::verify(self.secret.clone(), request).await.map_err(StepError::new);
        }
        let path = self.process.route.expect(Expected::Webhook(self.secret.clone()));
        *request.uri_mut() = path.parse().map_err(http::Error::from)?;
        self.send(request).await.map(drop)
    }

    /// Returns the body of a 200 response from the process's own listener.
    async fn send(&self, request: Request<Body>) -> Result<Bytes, StepError> {
        let listener = self.process.listener.ok_or_else(|| StepError::new("the process has no listener".into()))?;
        let late = |_| StepError::new(format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
        let response = tokio::time::timeout(REQUEST_TIMEOUT, listener.send(request)).await.map_err(late)??;
        match response.status() {
            StatusCode::OK => Ok(response.into_body()),
            status => Err(StepError::new(format!("HTTP {status}: {}", printable(response.body())))),
        }
    }
}

/// A process keeps its keys in memory, so it would work until its next start. By then, no copy of a key may be left.
async fn check_key_file(keys: &MasterKeys, key_id: String) -> Result<(), StepError> {
    let file = keys.clone();
    let id = key_id.clone();
    let problem = match blocking::probe(keys.path(), move || file.is_missing_from_file(&id)).await? {
        Ok(false) => return Ok(()),
        Ok(true) => "no longer contains it".to_owned(),
        Err(error) => format!("cannot be read: {error}"),
    };
    Err(StepError::new(format!("the next start needs master key {key_id}, but the key file {problem}")))
}

/// Signatures carry the database's time, and receivers reject one that is far from theirs.
fn compare_clocks(database: Timestamp, machine: Timestamp) -> Result<(), StepError> {
    let ahead_s = database.as_second() - machine.as_second();
    if ahead_s.abs() < i64::from(TOLERANCE_S) {
        return Ok(());
    }
    let direction = if ahead_s > 0 { "ahead of" } else { "behind" };
    let minutes = (ahead_s.abs() + 30) / 60;
    Err(StepError::new(format!("the database's clock is {minutes} minutes {direction} this machine's")))
}

fn printable(response: &[u8]) -> String {
    response.chars().filter(|char| !char.is_control()).take(200).collect()
}

impl StepLog {
    fn begin(&self, step: Step) {
        self.0.lock().push((step, Instant::now()));
    }

    /// The step that is running or has failed. Only its secret is made before the first one.
    pub(super) fn current(&self) -> Step {
        self.0.lock().last().map_or(Step::Keys, |(step, _)| *step)
    }

    /// How long the current step has been running.
    pub(super) fn current_age(&self) -> Duration {
        self.0.lock().last().map_or(Duration::ZERO, |(_, began)| began.elapsed())
    }

    /// The steps before the current one, with their times.
    pub(super) fn passed(&self) -> String {
        let describe = |pair: &[(Step, Instant)]| format!("{} {} ms", pair[0].0, (pair[1].1 - pair[0].1).as_millis());
        Vec::from_iter(self.0.lock().windows(2).map(describe)).join(", ")
    }
}

impl StepError {
    fn new(text: String) -> Self {
        Self { text, cause: Cause::Unspecified }
    }
}

/// The message of a failed connection can name hosts and roles, so it is only logged.
impl From<DatabaseError> for StepError {
    fn from(error: DatabaseError) -> Self {
        let cause = Cause::of_error(&error);
        if matches!(error, DatabaseError::Session(_)) {
            tracing::debug!(%error, "the self-check has no database connection");
            return Self { text: "no database connection is available".into(), cause };
        }
        Self { text: error.to_string(), cause }
    }
}

impl From<std::io::Error> for StepError {
    fn from(error: std::io::Error) -> Self {
        Self { text: error_chain(&error), cause: Cause::of_error(&error) }
    }
}

impl From<http::Error> for StepError {
    fn from(error: http::Error) -> Self {
        Self::new(format!("cannot build the request: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_may_differ_by_less_than_a_receiver_tolerates() {
        let machine = Timestamp::from_second(1_800_000_000).unwrap();
        for (ahead_s, expected) in
            [(299, None), (-299, None), (300, Some("5 minutes ahead of")), (-7200, Some("120 minutes behind"))]
        {
            let database = Timestamp::from_second(machine.as_second() + ahead_s).unwrap();
            let expected = expected.map(|difference| format!("the database's clock is {difference} this machine's"));
            assert_eq!(compare_clocks(database, machine).err().map(|error| error.text), expected);
        }
    }
}
