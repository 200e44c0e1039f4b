//! Copies the statuses and check runs of expected builds from their forges.
//!
//! The deadline check then treats them like any others. It waits for a read after the deadline, so a forge that cannot be
//! read makes no build missing; a health check reports that instead.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use surehook_core::model::build::{BuildTarget, ExpectationState, Reports};
use surehook_core::model::forge::{ForgeError, ForgeStatus};
use surehook_forge::Client;
use surehook_outbox::internal::endpoints::{self, BuildDeadline};
use surehook_outbox::{Database, DatabaseError, error_chain};
use surehook_store::forge_statuses::{self, DueRead, ReadStatus};
use surehook_store::statuses::{CONTEXTS_MAX, NewStatus};
use surehook_store::{self as store, expected_builds};
use uuid::Uuid;

use crate::statuses::{CONTEXT_CHARS_MAX, plain};

/// After this long, a connection's remaining reads are left to the next run, so that the other connections get theirs.
const READ_TIME_MAX: Duration = Duration::from_secs(10);
/// One failure may concern one commit. After this many in a row, the remaining reads fail without a request.
const FAILURES_MAX: usize = 2;
/// The differences that two equal clocks can show, because the forge's is read in whole seconds.
const EQUAL_CLOCKS_MS: std::ops::RangeInclusive<i128> = 0..=1100;

enum ReadError {
    Forge(ForgeError),
    Database(DatabaseError),
}

impl From<ForgeError> for ReadError {
    fn from(error: ForgeError) -> Self {
        Self::Forge(error)
    }
}

impl From<DatabaseError> for ReadError {
    fn from(error: DatabaseError) -> Self {
        Self::Database(error)
    }
}

/// Makes the reads that are due for a storage's repositories. Connections are read concurrently.
pub async fn read_forges(database: &Database, storage_id: Uuid) -> Result<(), DatabaseError> {
    let deadlines = endpoints::build_deadlines(database).await?;
    if deadlines.is_empty() {
        return Ok(());
    }
    let started = Instant::now();
    let mut by_connection: HashMap<Uuid, Vec<DueRead>> = HashMap::new();
    for read in forge_statuses::due(database, storage_id, &deadlines).await? {
        by_connection.entry(read.connection_id).or_default().push(read);
    }
    let mut running = Vec::new();
    for (connection_id, reads) in &by_connection {
        running.push(read_connection(database, *connection_id, reads, &deadlines, started));
    }
    join_all(running).await.into_iter().collect()
}

async fn read_connection(
    database: &Database,
    connection_id: Uuid,
    reads: &[DueRead],
    deadlines: &[BuildDeadline],
    started: Instant,
) -> Result<(), DatabaseError> {
    let Some(forge) = store::forges::find(&database.session().await?, connection_id).await? else { return Ok(()) };
    let client = forge.client(&database.session().await?).await;
    let client = match client.unwrap_or_else(|error| Err(ForgeError::Unreachable(error_chain(&error)))) {
        Ok(client) => client,
        Err(error) => return forge_statuses::record_failure(database, reads, &error).await,
    };
    let mut reader = Reader { database, client, started, done: HashSet::new(), notes: HashMap::new() };
    let mut failures = 0;
    for (index, read) in reads.iter().enumerate() {
        let Some(deadline) = deadlines.iter().find(|deadline| deadline.endpoint_id == read.build.endpoint_id) else {
            continue;
        };
        match reader.read_build(read, deadline).await {
            Ok(()) => failures = 0,
            Err(ReadError::Database(error)) => return Err(error),
            Err(ReadError::Forge(error)) => {
                failures += 1;
                // If the whole connection fails, its listing then reports that, and one alert is enough.
                if failures == 1 && read.build.forge_error.is_none() {
                    store::forges::signal(&database.session().await?, connection_id).await?;
                }
                if failures == FAILURES_MAX || started.elapsed() >= READ_TIME_MAX {
                    return forge_statuses::record_failure(database, &reads[index..], &error).await;
                }
                forge_statuses::record_failure(database, &reads[index..=index], &error).await?;
            }
        }
        if started.elapsed() >= READ_TIME_MAX {
            break;
        }
    }
    Ok(())
}

/// One run on one connection.
struct Reader<'a> {
    database: &'a Database,
    client: Client,
    /// Just before [`DueRead::as_of`], so that the database's clock is never underestimated.
    started: Instant,
    /// The repositories and commits that it has read.
    done: HashSet<(Uuid, String)>,
    /// Why the check runs of a repository cannot be read.
    notes: HashMap<Uuid, String>,
}

impl Reader<'_> {
    async fn read_build(&mut self, read: &DueRead, deadline: &BuildDeadline) -> Result<(), ReadError> {
        let push = &read.build.push;
        self.read_commit(read, &push.commit_sha).await?;
        let mut reports = self.reports(push, deadline).await?;
        let is_running = reports.coverage(push).own.is_some_and(|own| !own.has_result());
        let is_missing = |reports: &Reports| {
            let limits = (deadline.within_s, deadline.result_within_s);
            read.build.expectation.advance(reports.coverage(push), limits, read.as_of).state
                == ExpectationState::Missing
        };
        if read.is_deciding && is_missing(&reports) {
            for sha in forge_statuses::later_commits(self.database, push).await? {
                self.read_commit(read, &sha).await?;
                reports = self.reports(push, deadline).await?;
                if !is_missing(&reports) {
                    break;
                }
            }
        }
        let note = self.notes.get(&push.repository_id).map(String::as_str);
        Ok(forge_statuses::record_read(self.database, read, is_running, note).await?)
    }

    async fn reports(&self, push: &BuildTarget, deadline: &BuildDeadline) -> Result<Reports, DatabaseError> {
        Ok(expected_builds::reports(self.database, &[push], None).await?.matching(&deadline.context))
    }

    async fn read_commit(&mut self, read: &DueRead, sha: &str) -> Result<(), ReadError> {
        let commit = (read.build.push.repository_id, sha.to_owned());
        if self.done.contains(&commit) {
            return Ok(());
        }
        let found = match self.fetch(read, &read.build.repository, sha).await {
            // The repository may have been renamed or deleted since the last listing.
            Err(error @ (ForgeError::NotFound(_) | ForgeError::Rejected(_))) => {
                match self.client.repository(read.upstream_id).await? {
                    Some(now) if now.full_name != read.build.repository => self.fetch(read, &now.full_name, sha).await,
                    Some(_) => Err(error),
                    None => Ok(Vec::new()),
                }
            }
            found => found,
        };
        match found {
            // A forge forgets a commit that no ref leads to.
            Err(ForgeError::NotFound(_)) => {}
            found => self.store(read, sha, found?).await?,
        }
        self.done.insert(commit);
        Ok(())
    }

    async fn fetch(&mut self, read: &DueRead, name: &str, sha: &str) -> Result<Vec<ForgeStatus>, ForgeError> {
        let mut found = self.client.statuses(read.upstream_id, name, sha).await?;
        match self.client.check_runs(name, sha).await {
            Ok(runs) => found.extend(runs),
            // Not every kind of token can have this permission, and most CI servers report statuses.
            Err(error @ (ForgeError::Rejected(_) | ForgeError::NotFound(_))) => {
                self.notes.insert(read.build.push.repository_id, error.to_string());
            }
            Err(error) => return Err(error),
        }
        Ok(found)
    }

    async fn store(&self, read: &DueRead, sha: &str, mut found: Vec<ForgeStatus>) -> Result<(), DatabaseError> {
        found.reverse();
        found.sort_by_key(|status| (status.reported_at, status.id));
        found.drain(..found.len().saturating_sub(CONTEXTS_MAX as usize));
        let mut keys = Vec::new();
        for status in &mut found {
            status.context = plain(&status.context).chars().take(CONTEXT_CHARS_MAX).collect();
            status.description = status.description.as_deref().map(plain);
            status.creator = status.creator.as_deref().map(plain);
            keys.push(format!("{} {} {}", status.id, status.state, status.reported_at));
        }
        let now = read.as_of.checked_add(self.started.elapsed()).unwrap_or(read.as_of);
        let forge_now = self.client.clock().unwrap_or(now);
        let mut new = Vec::new();
        for (found, key) in found.iter().zip(&keys) {
            let status = NewStatus {
                sha,
                state: found.state,
                context: &found.context,
                description: found.description.as_deref(),
                target_url: found.target_url.as_deref(),
                creator: found.creator.as_deref().unwrap_or("forge"),
            };
            new.push(ReadStatus { status, key, created_at: local_time(found.reported_at, forge_now, now) });
        }
        forge_statuses::insert(self.database, read.build.push.repository_id, &new).await
    }
}

/// Converts a time of the forge to the latest one that it can stand for on the database's clock. An earlier one could
/// date a quick build before its push.
fn local_time(time: Timestamp, forge_now: Timestamp, now: Timestamp) -> Timestamp {
    let offset = Some(now.duration_since(forge_now)).filter(|offset| !EQUAL_CLOCKS_MS.contains(&offset.as_millis()));
    let rounding = SignedDuration::from_secs((time.subsec_nanosecond() == 0).into());
    time.checked_add(offset.unwrap_or(SignedDuration::ZERO) + rounding).unwrap_or(now).max(Timestamp::UNIX_EPOCH)
}
