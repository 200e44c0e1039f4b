//! Maintains hosted repositories in place of git's automatic gc: removes stale locks and temporary files, packs refs
//! and objects, prunes unreachable objects and trims reflogs.
//!
//! It handles one repository at a time under its exclusive lock, so never during a push, and yields when a push
//! arrives. Any step can be killed safely, because git writes new packs and refs before it removes old ones. Imported
//! repositories are not maintained.
//!
//! `git gc` is disabled, because it expires reflog lines whether or not they were captured.

mod plan;
mod preemption;

use std::io;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use plan::STAMP_FILE;
pub use preemption::Preemption;
use surehook_core::blocking;
use surehook_core::config::file::MaintenanceConfig;
pub use surehook_core::model::repositories::maintenance::{Ended, Task};
use surehook_git::command::{Git, GitError, GitMaintenance};
use surehook_git::lock::{self, Locked};
use surehook_git::owner::Owner;
use surehook_git::stale;
use surehook_outbox::store::operate::database_time;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::{NextRun, OnFailure, OnStall, PeriodicTask, TaskSpec};
use surehook_runtime::{Database, DatabaseError};
use surehook_store::repositories::cursors::read_refs;
use surehook_store::repositories::{self, Origin, Repository, RepositoryState};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::capture::directory;
use crate::capture::trim::{self, Removable, Trimmed};

/// A full repack of a very large repository takes hours.
const TASKS_TIME_MAX: Duration = Duration::from_hours(12);
const PROGRESS_EVERY: Duration = Duration::from_mins(1);

/// Called after each maintenance task.
pub type Observer = Arc<dyn Fn(Task, Ended) + Send + Sync>;

/// Maintains the repositories of one storage.
pub struct Maintenance {
    /// The database that lists the repositories.
    pub database: Database,
    /// The storage.
    pub storage_id: Uuid,
    /// The storage's path.
    pub storage_root: PathBuf,
    /// Runs the git commands.
    pub git: Git,
    /// The thresholds.
    pub config: MaintenanceConfig,
    /// Lets pushes interrupt maintenance.
    pub give_way: Preemption,
    /// Called after each task.
    pub observer: Observer,
}

/// Why a maintenance task failed.
#[derive(Debug, thiserror::Error)]
enum TaskError {
    #[error(transparent)]
    Git(#[from] GitError),
    #[error(transparent)]
    Database(#[from] DatabaseError),
    #[error(transparent)]
    Disk(#[from] io::Error),
}

impl Maintenance {
    /// Runs one pass over all repositories. Fails only if they cannot be listed.
    async fn maintain_all(&self, progress: &LoopProgress) -> Result<(), DatabaseError> {
        for repository in repositories::list_of_storage(&self.database, self.storage_id).await? {
            if repository.origin == Origin::Hosted && repository.state == RepositoryState::Active {
                progress.mark_busy();
                self.maintain(&repository, progress).await;
            }
        }
        Ok(())
    }

    async fn maintain(&self, repository: &Repository, progress: &LoopProgress) {
        let git_dir = repository.git_dir(&self.storage_root);
        let id = repository.repository_id;
        let path = git_dir.clone();
        // Another repository may be at this path. Capture reports that.
        let has_expected_id = blocking::run(move || directory::open(&path, id).is_ok()).await;
        if !has_expected_id.unwrap_or(false) {
            return;
        }
        if let Err(error) = stale::clean(&git_dir).await {
            tracing::warn!(repository = %repository.name, %error, "cannot remove stale git locks and temporary files");
        }
        let counted = git_dir.clone();
        let tasks = match blocking::run(move || plan::count(&counted)).await.flatten() {
            Ok(counts) => plan::plan(&counts, &self.config),
            Err(error) => {
                tracing::warn!(repository = %repository.name, %error, "cannot inspect the repository for maintenance");
                return;
            }
        };
        if tasks.is_empty() {
            return;
        }
        match lock::exclusive_now(&git_dir) {
            Ok(Locked::Held(exclusive_lock)) => {
                tokio::select! {
                    () = self.work(repository, &git_dir, &tasks, &exclusive_lock) => {}
                    () = allow_long_tasks(progress) => {}
                }
            }
            // A push is running. The next pass retries.
            Ok(Locked::Busy) => {}
            Err(error) => {
                tracing::warn!(repository = %repository.name, %error, "cannot lock the repository for maintenance");
            }
        }
    }

    async fn work(&self, repository: &Repository, git_dir: &Path, tasks: &[Task], exclusive_lock: &OwnedFd) {
        let working = self.give_way.begin(repository.repository_id);
        if let Err(error) = stale::clean_temporary(git_dir, exclusive_lock) {
            tracing::warn!(repository = %repository.name, %error, "cannot remove stale git locks and temporary files");
        }
        for task in tasks {
            let started_at = Instant::now();
            let outcome = self.task(repository, git_dir, *task, working.asked()).await;
            let ended = match &outcome {
                Ok(ended) => *ended,
                Err(_) => Ended::Failed,
            };
            (self.observer)(*task, ended);
            let name = &repository.name;
            let task = task.as_str();
            let duration_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
            match outcome {
                Ok(Ended::Done) => tracing::info!(repository = %name, task, duration_ms, "maintenance finished"),
                Ok(_) => {
                    tracing::info!(repository = %name, task, duration_ms, "maintenance yielded to a push");
                    return;
                }
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(repository = %name, task, duration_ms, error, "maintenance failed; will retry");
                    return;
                }
            }
        }
    }

    async fn task(
        &self,
        repository: &Repository,
        git_dir: &Path,
        task: Task,
        interrupt: &CancellationToken,
    ) -> Result<Ended, TaskError> {
        let unreachable_days = self.config.unreachable_days;
        let commands = match task {
            Task::TrimLogs => return self.trim_logs(repository, git_dir, interrupt).await,
            Task::PackRefs => &[GitMaintenance::PackRefs][..],
            Task::Repack => &[GitMaintenance::Repack],
            // Pack loose objects first, so that they take on the age of the pack.
            Task::RepackAll => &[
                GitMaintenance::Repack,
                GitMaintenance::RepackAll { unreachable_days },
                GitMaintenance::Prune { unreachable_days },
            ],
        };
        for command in commands {
            if let GitMaintenance::RepackAll { .. } = command {
                let git_dir = git_dir.to_path_buf();
                blocking::run(move || plan::renew_packs(&git_dir)).await??;
            }
            if !self.git.keep_up(git_dir, *command, interrupt).await? {
                return Ok(Ended::GaveWay);
            }
        }
        if task == Task::RepackAll {
            let git_dir = git_dir.to_path_buf();
            blocking::run(move || Owner::read(&git_dir, || plan::set_stamp(&git_dir))).await???;
        }
        Ok(Ended::Done)
    }

    async fn trim_logs(
        &self,
        repository: &Repository,
        git_dir: &Path,
        interrupt: &CancellationToken,
    ) -> Result<Ended, TaskError> {
        let older_than_s =
            database_time(&self.database).await?.as_second() - i64::from(self.config.reflog_days) * 24 * 60 * 60;
        let session = self.database.session().await?;
        let rows = read_refs(&session, repository.repository_id).await?;
        drop(session);
        let kind = repository.hash_kind();
        let git_dir = git_dir.to_path_buf();
        let interrupt = interrupt.clone();
        let (bytes, ended) = blocking::run(move || {
            let captured = rows
                .iter()
                .filter(|(_, row)| !row.cursor.value.is_null())
                .filter_map(|(name, row)| Some((name.as_slice(), Removable::Before(row.cursor.place?))));
            let mut bytes = 0;
            for (name, captured) in captured.chain([(b"HEAD".as_slice(), Removable::All)]) {
                if interrupt.is_cancelled() {
                    return Ok((bytes, Ended::GaveWay));
                }
                let trim = || trim::trim(&git_dir, name, captured, older_than_s, kind);
                if let Trimmed::Bytes(gone) = Owner::read(&git_dir, trim)?? {
                    bytes += gone;
                }
            }
            Ok((bytes, Ended::Done))
        })
        .await
        .flatten()?;
        if bytes > 0 {
            tracing::info!(repository = %repository.name, bytes, "trimmed reflogs");
        }
        Ok(ended)
    }
}

/// Keeps the loop from counting as stalled during the tasks of one repository. Never completes.
async fn allow_long_tasks(progress: &LoopProgress) {
    let started_at = Instant::now();
    while started_at.elapsed() < TASKS_TIME_MAX {
        progress.mark_busy();
        tokio::time::sleep(PROGRESS_EVERY).await;
    }
    std::future::pending::<()>().await;
}

/// The limit for one repository, apart from its maintenance tasks. It is never aborted.
const OVERDUE_AFTER: Duration = Duration::from_mins(10);

/// Runs a pass of [`Maintenance`] at intervals. A pass is safe to cancel at any point.
pub struct MaintenanceService {
    pub maintenance: Maintenance,
    pub every: Duration,
}

impl PeriodicTask for MaintenanceService {
    type Error = DatabaseError;

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            loop_name: "upkeep",
            // A pass fails only if the repositories cannot be listed, which the scan reports.
            on_failure: OnFailure::LogOnly,
            on_stall: OnStall::Report(OVERDUE_AFTER),
            ..TaskSpec::new("maintenance", self.every, "cannot start repository maintenance")
        }
    }

    async fn run_once(&mut self, progress: &LoopProgress) -> Result<NextRun, DatabaseError> {
        self.maintenance.maintain_all(progress).await?;
        Ok(NextRun::AfterInterval)
    }
}
