//! Inspects, requeues and prunes the receiver's builds. The [`App`] must be connected to the receiver's database.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use surehook_receiver::prune::{PrunedBuilds, Pruner};
use surehook_receiver::reports::store::{ReportProgress, progress};
use surehook_receiver::store::{self, Build, Changed};
use utoipa::ToSchema;
use uuid::Uuid;

use super::{App, AppError, Page, PageRequest};

/// A whole log can be as large as 1 GiB.
const LOG_TAIL_BYTES_MAX: u64 = 1 << 20;

/// A build in a list.
#[derive(Clone, Debug, Serialize)]
pub struct ListedBuild {
    #[serde(flatten)]
    pub build: Build,
    /// `None` if it is not reported as a commit status.
    pub report: Option<ReportProgress>,
}

/// A build with the end of its log.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct BuildDetails {
    #[serde(flatten)]
    pub(crate) build: Build,
    /// The last MiB of the log.
    pub(crate) log_text: String,
}

/// The result of requeuing a build.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct RequeuedBuild {
    pub(crate) build_id: i64,
    /// Always `queued`.
    pub(crate) result: String,
}

/// Lists builds, the newest first.
pub async fn list(app: &App, page: PageRequest) -> Result<Page<ListedBuild>, AppError> {
    let builds = store::list_before(&app.database, page.after()?.unwrap_or(i64::MAX), page.rows_to_read()).await?;
    let build_ids: Vec<i64> = builds.iter().map(|build| build.build_id).collect();
    let mut reports = progress(&app.database, &build_ids).await?;
    let listed: Vec<ListedBuild> =
        builds.into_iter().map(|build| ListedBuild { report: reports.remove(&build.build_id), build }).collect();
    Ok(page.page(listed, |last| last.build.build_id))
}

/// Shows a build that has started.
pub async fn show(app: &App, build_id: i64) -> Result<BuildDetails, AppError> {
    let (build, log) = open_log(app, build_id).await?;
    let log_text = read_tail(log)
        .map_err(|error| AppError::unavailable(format!("Cannot read the log of build {build_id}: {error}.")))?;
    Ok(BuildDetails { build, log_text })
}

/// Opens a build's log for streaming.
pub async fn open_log(app: &App, build_id: i64) -> Result<(Build, File), AppError> {
    let build = find(app, build_id).await?;
    let Some(path) = &build.log else {
        if build.finished_at.is_some() {
            return Err(AppError::not_found(format!("The log of build {build_id} was pruned."))
                .hint("Its result is still listed by: surehook receive list"));
        }
        return Err(AppError::conflict(format!("Build {build_id} has not started.")).hint("Try again in a moment."));
    };
    let log = File::open(path).map_err(|error| {
        AppError::unavailable(format!("Cannot read the log of build {build_id} at {}: {error}.", path.display()))
            .hint("Run this on the receiver's machine, as the user that runs it.")
    })?;
    Ok((build, log))
}

/// The id of a data directory's receiver, which [`requeue`] needs.
pub fn local_receiver(data: &Path) -> Result<Uuid, AppError> {
    surehook_receiver::receiver_id(data).ok_or_else(|| {
        AppError::invalid(format!("{} is not a receiver's data directory.", data.display()))
            .hint("Pass the current receiver's --data, so that a build that it is still running is not started twice.")
    })
}

/// Requeues a build whose receiver has lost its data directory. The local receiver's builds may still be running.
pub async fn requeue(app: &App, build_id: i64, local_receiver: Uuid) -> Result<RequeuedBuild, AppError> {
    find(app, build_id).await?;
    match store::requeue(&app.database, build_id, local_receiver).await? {
        Changed::Done => Ok(RequeuedBuild { build_id, result: "queued".into() }),
        Changed::NotRunning => Err(AppError::conflict(format!("Build {build_id} is not running on another receiver."))
            .hint("A receiver resumes its own builds automatically. List them with: surehook receive list")),
    }
}

/// Deletes the files and payloads of the builds that ended in this data directory at least `age` ago.
pub async fn prune(app: &App, data: &Path, receiver_id: Uuid, age: Duration) -> Result<PrunedBuilds, AppError> {
    Ok(Pruner { database: app.database.clone(), data_dir: data.to_owned(), receiver_id, age }.run().await?)
}

async fn find(app: &App, build_id: i64) -> Result<Build, AppError> {
    store::find(&app.database, build_id).await?.ok_or_else(|| {
        AppError::not_found(format!("There is no build {build_id}.")).hint("List them with: surehook receive list")
    })
}

fn read_tail(mut log: File) -> io::Result<String> {
    log.seek(SeekFrom::Start(log.metadata()?.len().saturating_sub(LOG_TAIL_BYTES_MAX)))?;
    let mut bytes = Vec::new();
    log.take(LOG_TAIL_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
