//! SQL for `inbox_builds`: verified deliveries and their builds.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use surehook_runtime::migrate::Migration;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Statement, migrations, read_row, statement};
use surehook_webhook::BodyHash;
use tokio_postgres::Row;
use uuid::Uuid;

/// The receiver's migrations.
pub const INBOX: &[Migration] =
    migrations!["20261202_inbox", "20261226_inbox_comments", "20261226_inbox_pruning", "20261229_inbox_reports"];

/// A verified delivery. Text fields must not contain NUL.
#[derive(Clone, Copy, Debug)]
pub struct NewBuild<'d> {
    /// The idempotency key.
    pub webhook_id: &'d str,
    /// SHA-256 of `payload`.
    pub body_hash: &'d BodyHash,
    /// The unmodified request body.
    pub payload: &'d [u8],
    /// The id of the event.
    pub event_id: Option<&'d str>,
    /// Builds with the same key run one after another.
    pub repository_key: &'d str,
    /// The name of the repository.
    pub repository: Option<&'d str>,
    /// The updated ref.
    pub ref_name: &'d str,
    /// Object id before, in lower-case hex.
    pub before: &'d str,
    /// Object id after, in lower-case hex.
    pub after: &'d str,
    /// The head commit.
    pub commit: Option<&'d str>,
}

/// The result of [`record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recorded {
    /// The first delivery of this id: its build is queued.
    New {
        /// The number of the build.
        build_id: i64,
    },
    /// A duplicate id. Nothing was changed.
    Seen {
        /// The build of the first delivery.
        build_id: i64,
        /// Whether the bytes are the same.
        same_body: bool,
    },
}

/// Records a delivery and queues its build atomically. Exactly one of any concurrent calls with the same id returns
/// `New`. After an error the row may have been committed; the call is safe to repeat.
pub async fn record(database: &Database, build: &NewBuild<'_>) -> Result<Recorded, DatabaseError> {
    let session = database.session().await?;
    // Builds run in the order of their ids, and logical replication leaves the sequence behind. If concurrent calls
    // make it repeat an id, the primary key rejects that delivery, and its sender retries.
    statement!(
        ADVANCE_LAGGING_SEQUENCE = "
        SELECT setval(name, highest)
          FROM pg_get_serial_sequence('inbox_builds', 'build_id') AS name,
               (SELECT max(build_id) AS highest FROM inbox_builds) AS builds
         WHERE CASE WHEN has_sequence_privilege(name, 'UPDATE') AND has_sequence_privilege(name, 'USAGE')
                    THEN highest > coalesce(pg_sequence_last_value(name), 0) END"
    );
    session.run(&ADVANCE_LAGGING_SEQUENCE, &[]).await?;
    loop {
        // NOT EXISTS keeps duplicates from consuming build numbers. ON CONFLICT decides races.
        statement!(
            INSERT_BUILD = "
            INSERT INTO inbox_builds (webhook_id, body_hash, payload, event_id, repository_key, repository, ref,
                                      before_sha, after_sha, commit_sha)
            SELECT $1, $2, $3, $4, $5, $6, $7, $8, $9, $10
             WHERE NOT EXISTS (SELECT 1 FROM inbox_builds WHERE webhook_id = $1)
            ON CONFLICT (webhook_id) DO NOTHING
            RETURNING build_id"
        );
        let inserted = session
            .fetch_optional(
                &INSERT_BUILD,
                &[
                    &build.webhook_id,
                    &build.body_hash.as_slice(),
                    &build.payload,
                    &build.event_id,
                    &build.repository_key,
                    &build.repository,
                    &build.ref_name,
                    &build.before,
                    &build.after,
                    &build.commit,
                ],
            )
            .await?;
        if let Some(row) = inserted {
            return Ok(Recorded::New { build_id: row.get(0) });
        }
        statement!(FIND_DUPLICATE = "SELECT build_id, body_hash = $2 FROM inbox_builds WHERE webhook_id = $1");
        let seen = session.fetch_optional(&FIND_DUPLICATE, &[&build.webhook_id, &build.body_hash.as_slice()]).await?;
        // If the row has just been deleted, insert it again.
        if let Some(row) = seen {
            return Ok(Recorded::Seen { build_id: row.get(0), same_body: row.get(1) });
        }
    }
}

/// A build that a receiver runs.
#[derive(Clone, Debug)]
pub struct RunningBuild {
    /// Its number.
    pub build_id: i64,
    /// Identifies its processes and its result.
    pub run_key: Uuid,
    /// The attempt number, starting at 1.
    pub attempt: i32,
    /// The idempotency key of its delivery.
    pub webhook_id: String,
    /// The body of its delivery.
    pub payload: Vec<u8>,
}

/// The columns of the build `b` that [`RunningBuild::read`] needs.
const RUNNING_COLUMNS: &str = "b.build_id, b.run_key, b.attempt, b.webhook_id, b.payload";

impl RunningBuild {
    fn read(row: &Row) -> Result<Self, DatabaseError> {
        Ok(read_row!(row => Self { build_id, run_key, attempt, webhook_id, payload }))
    }
}

/// Claims the oldest queued build whose repository has no earlier or running build, if any. `builds` is the absolute
/// path of the parent of the build directories.
pub async fn claim(
    database: &Database,
    receiver_id: Uuid,
    builds: &Path,
) -> Result<Option<RunningBuild>, DatabaseError> {
    let session = database.session().await?;
    let directory = builds.join("").into_os_string().into_vec();
    let row = session.fetch_optional(&CLAIM_BUILD, &[&receiver_id, &directory]).await?;
    row.as_ref().map(RunningBuild::read).transpose()
}

statement!(CLAIM_BUILD = include_str!("sql/store_claim.sql"), RUNNING_COLUMNS);

/// The builds that this receiver has claimed and not recorded as ended, oldest first.
pub async fn running(database: &Database, receiver_id: Uuid) -> Result<Vec<RunningBuild>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        LIST_RUNNING = "
        SELECT {RUNNING_COLUMNS} FROM inbox_builds AS b
         WHERE state = 'running' AND receiver_id = $1 ORDER BY build_id",
        RUNNING_COLUMNS
    );
    let rows = session.fetch_all(&LIST_RUNNING, &[&receiver_id]).await?;
    rows.iter().map(RunningBuild::read).collect()
}

/// The result of updating a running build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The build was updated.
    Done,
    /// The build was not in the state that the caller saw; nothing was changed.
    NotRunning,
}

/// Records another attempt after a runner exited without a result. `attempt` is the new number. Idempotent.
pub async fn run_again(database: &Database, build_id: i64, attempt: i32) -> Result<Changed, DatabaseError> {
    statement!(
        RECORD_ATTEMPT = "
        UPDATE inbox_builds SET attempt = $2, started_at = CASE WHEN attempt = $2 THEN started_at ELSE now() END
         WHERE build_id = $1 AND state = 'running' AND attempt IN ($2 - 1, $2)"
    );
    change_running(database, &RECORD_ATTEMPT, &[&build_id, &attempt]).await
}

/// How the command of a build ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// It exited with this code.
    Code(i32),
    /// This signal terminated it.
    Signal(i32),
}

/// The outcome of a build.
#[derive(Clone, Debug)]
pub struct BuildOutcome {
    /// How the command ended.
    pub exit: Exit,
    /// Whether it exceeded the timeout.
    pub timed_out: bool,
    /// How long it ran.
    pub duration: Duration,
    /// The time since it finished, which is long if the receiver was down.
    pub ended_ago: Duration,
    /// An explanation of the outcome.
    pub note: Option<String>,
}

/// Records a build's outcome. Repeated calls keep the first one.
pub async fn finish(database: &Database, build_id: i64, outcome: &BuildOutcome) -> Result<Changed, DatabaseError> {
    let (code, signal) = match outcome.exit {
        Exit::Code(code) => (Some(code), None),
        Exit::Signal(signal) => (None, Some(signal)),
    };
    let duration_ms = i64::try_from(outcome.duration.as_millis()).unwrap_or(i64::MAX);
    let timed_out = outcome.timed_out;
    let note = &outcome.note;
    let ended_ago_s = outcome.ended_ago.as_secs_f64();
    statement!(
        FINISH_BUILD = "
        UPDATE inbox_builds
           SET state = 'finished', exit_code = $2, exit_signal = $3, timed_out = $4, duration_ms = $5, note = $6,
               finished_at = greatest(started_at, now() - make_interval(secs => $7))
         WHERE build_id = $1 AND state = 'running'"
    );
    change_running(database, &FINISH_BUILD, &[&build_id, &code, &signal, &timed_out, &duration_ms, note, &ended_ago_s])
        .await
}

/// Marks a build as lost, with the reason. Idempotent.
pub async fn lose(database: &Database, build_id: i64, note: &str) -> Result<Changed, DatabaseError> {
    statement!(
        MARK_LOST = "
        UPDATE inbox_builds SET state = 'lost', finished_at = greatest(started_at, now()), note = $2
         WHERE build_id = $1 AND state = 'running'"
    );
    change_running(database, &MARK_LOST, &[&build_id, &note]).await
}

/// Up to 100 builds that are recorded as running on other receivers, oldest first.
pub async fn elsewhere(database: &Database, receiver_id: Uuid) -> Result<Vec<i64>, DatabaseError> {
    statement!(
        LIST_RUNNING_ELSEWHERE = "
        SELECT build_id FROM inbox_builds WHERE state = 'running' AND receiver_id <> $1 ORDER BY build_id LIMIT 100"
    );
    let rows = database.session().await?.fetch_all(&LIST_RUNNING_ELSEWHERE, &[&receiver_id]).await?;
    Ok(rows.iter().map(|row| row.get(0)).collect())
}

/// Requeues a build that is recorded as running on a receiver other than `here`. Use this only if that receiver's data
/// directory is lost. Idempotent.
pub async fn requeue(database: &Database, build_id: i64, here: Uuid) -> Result<Changed, DatabaseError> {
    statement!(
        REQUEUE_BUILD = "
        UPDATE inbox_builds
           SET state = 'queued', attempt = 0, receiver_id = NULL, folder = NULL, started_at = NULL,
               run_key = gen_random_uuid()
         WHERE build_id = $1 AND state = 'running' AND receiver_id <> $2"
    );
    change_running(database, &REQUEUE_BUILD, &[&build_id, &here]).await
}

/// The receiver's first build above `after` that ended at least `age` ago and is not pruned.
pub(super) async fn next_prunable(
    database: &Database,
    receiver_id: Uuid,
    age: Duration,
    after: i64,
) -> Result<Option<i64>, DatabaseError> {
    statement!(
        FIND_PRUNABLE = "
        SELECT min(build_id) FROM inbox_builds
         WHERE receiver_id = $1 AND build_id > $2 AND finished_at IS NOT NULL AND pruned_at IS NULL
           AND now() - finished_at >= make_interval(secs => $3)"
    );
    Ok(database.session().await?.fetch_one(&FIND_PRUNABLE, &[&receiver_id, &after, &age.as_secs_f64()]).await?.get(0))
}

/// Deletes a build's payload. Returns 0 if it was already pruned, and otherwise 1.
pub(super) async fn mark_pruned(database: &Database, build_id: i64) -> Result<u64, DatabaseError> {
    statement!(
        MARK_PRUNED = "
        UPDATE inbox_builds SET payload = '', pruned_at = now() WHERE build_id = $1 AND pruned_at IS NULL"
    );
    database.session().await?.run(&MARK_PRUNED, &[&build_id]).await
}

/// A build and its outcome.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize, utoipa::ToSchema)]
pub struct Build {
    /// Its number.
    pub build_id: i64,
    /// queued, running, finished or lost.
    pub state: String,
    /// Exit code of the command; 0 is success.
    pub exit_code: Option<i32>,
    /// The signal that terminated the command.
    pub exit_signal: Option<i32>,
    /// Whether it exceeded the timeout.
    pub timed_out: bool,
    /// The number of attempts started.
    pub attempt: i32,
    /// The idempotency key of its delivery.
    pub webhook_id: String,
    /// The id of the event.
    pub event_id: Option<String>,
    /// The name of the repository.
    pub repository: Option<String>,
    /// The updated ref.
    #[serde(rename = "ref")]
    pub ref_name: String,
    /// Object id before the push.
    pub before: String,
    /// Object id after the push.
    pub after: String,
    /// The head commit.
    pub commit: Option<String>,
    /// When the delivery was recorded.
    pub received_at: Timestamp,
    /// When the newest attempt began.
    pub started_at: Option<Timestamp>,
    /// When it ended.
    pub finished_at: Option<Timestamp>,
    /// How long the command ran, in milliseconds.
    pub duration_ms: Option<i64>,
    /// An explanation of the outcome.
    pub note: Option<String>,
    /// The path of its log on the receiver's machine, from its start until it is pruned.
    #[schema(value_type = Option<String>)]
    pub log: Option<PathBuf>,
}

/// The columns of `inbox_builds` that [`Build::read`] needs.
const BUILD_COLUMNS: &str = "
    build_id, state, exit_code, exit_signal, timed_out, attempt, webhook_id, event_id, repository, ref, before_sha,
    after_sha, commit_sha, received_at, started_at, finished_at, duration_ms, note,
    CASE WHEN pruned_at IS NULL THEN folder END AS folder";

impl Build {
    fn read(row: &Row) -> Result<Self, DatabaseError> {
        let directory: Option<Vec<u8>> = row.try_get("folder")?;
        Ok(read_row!(row => Self {
            build_id, state, exit_code, exit_signal, timed_out, attempt, webhook_id, event_id, repository, received_at,
            started_at, finished_at, duration_ms, note;
            ref_name: row.try_get("ref")?,
            before: row.try_get("before_sha")?,
            after: row.try_get("after_sha")?,
            commit: row.try_get("commit_sha")?,
            log: directory.map(|directory| PathBuf::from(OsString::from_vec(directory)).join("log")),
        }))
    }
}

/// The newest builds first, at most `limit`.
pub async fn list(database: &Database, limit: i64) -> Result<Vec<Build>, DatabaseError> {
    list_before(database, i64::MAX, limit).await
}

/// Like [`list`], for builds with a number below `before`.
pub async fn list_before(database: &Database, before: i64, limit: i64) -> Result<Vec<Build>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        LIST_NEWEST = "
        SELECT {BUILD_COLUMNS}
          FROM inbox_builds
         WHERE build_id < $2
         ORDER BY build_id DESC
         LIMIT $1",
        BUILD_COLUMNS
    );
    session.fetch_all(&LIST_NEWEST, &[&limit, &before]).await?.iter().map(Build::read).collect()
}

/// One build by its number.
pub async fn find(database: &Database, build_id: i64) -> Result<Option<Build>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        FIND_BUILD = "
        SELECT {BUILD_COLUMNS}
          FROM inbox_builds
         WHERE build_id = $1",
        BUILD_COLUMNS
    );
    session.fetch_optional(&FIND_BUILD, &[&build_id]).await?.as_ref().map(Build::read).transpose()
}

/// Runs an update that matches one build if it is still running.
async fn change_running(
    database: &Database,
    statement: &Statement,
    params: Params<'_>,
) -> Result<Changed, DatabaseError> {
    let changed = database.session().await?.run(statement, params).await?;
    Ok(if changed == 1 { Changed::Done } else { Changed::NotRunning })
}

#[cfg(test)]
#[expect(clippy::disallowed_methods, reason = "the tests have their own SQL")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn build_ids_keep_rising_after_their_sequence_is_reset() {
        let test_database = surehook_testkit::postgres::empty_database().await;
        let database = Database::connect(test_database.url(), "test", 1).unwrap();
        surehook_runtime::migrate::migrate(&database, "inbox", INBOX).await.unwrap();
        let commit = "a".repeat(40);
        for build_id in 1..=3 {
            let build = NewBuild {
                webhook_id: &format!("webhook-{build_id}"),
                body_hash: &[0; 32],
                payload: b"{}",
                event_id: None,
                repository_key: "app",
                repository: None,
                ref_name: "refs/heads/main",
                before: &commit,
                after: &commit,
                commit: None,
            };
            assert_eq!(record(&database, &build).await.unwrap(), Recorded::New { build_id });
            let reset = "SELECT setval(oid, 1, false) FROM pg_class WHERE relkind = 'S'";
            database.session().await.unwrap().batch_execute(reset).await.unwrap();
        }
    }

    /// With a long history and a long queue of one repository, the claim reads neither.
    #[tokio::test]
    async fn claim_reads_only_the_first_build_of_each_repository() {
        let test_database = surehook_testkit::postgres::empty_database().await;
        let database = Database::connect(test_database.url(), "test", 1).unwrap();
        surehook_runtime::migrate::migrate(&database, "inbox", INBOX).await.unwrap();
        let session = database.session().await.unwrap();
        session
            .batch_execute(
                "INSERT INTO inbox_builds (webhook_id, body_hash, payload, repository_key, ref, before_sha, after_sha, state,
                                           attempt, receiver_id, folder, started_at, finished_at, exit_code, duration_ms)
                 SELECT 'old' || n, sha256(''), '', n % 100, 'r', repeat('0', 40), repeat('1', 40), 'finished',
                        1, gen_random_uuid(), '/', now(), now(), 0, 1 FROM generate_series(1, 20000) AS n;
                 INSERT INTO inbox_builds (webhook_id, body_hash, payload, repository_key, ref, before_sha, after_sha)
                 SELECT 'new' || n, sha256(''), '', 'busy', 'r', repeat('0', 40), repeat('1', 40) FROM generate_series(1, 20000) AS n;
                 ANALYZE inbox_builds",
            )
            .await
            .unwrap();
        let explain = format!("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF) {}", CLAIM_BUILD.text());
        let explain = explain.replace("$1", "gen_random_uuid()").replace("$2", "'/'");
        let plan: Vec<String> = session.query(&explain, &[]).await.unwrap().iter().map(|row| row.get(0)).collect();
        let plan = plan.join("\n");
        assert!(!plan.contains("Seq Scan"), "{plan}");
        let rows = plan.split("rows=").skip(1).map(|rest| rest.split([' ', '.', ')']).next().unwrap().parse::<u64>());
        assert!(rows.map(Result::unwrap).max().is_some_and(|rows_max| rows_max < 10), "{plan}");
        drop(session);
        let taken = claim(&database, Uuid::new_v4(), Path::new("/builds")).await.unwrap();
        // EXPLAIN ANALYZE claimed the first build, which blocks the rest of that repository's queue.
        assert!(taken.is_none(), "{taken:?}");
    }
}
