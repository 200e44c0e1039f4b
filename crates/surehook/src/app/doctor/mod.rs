//! Checks an installation and suggests a fix for each problem. Each submodule is one group of checks.

mod alerts;
mod database;
mod deliveries;
mod imported;
mod locks;
mod remotes;
mod retention;
mod secrets;
mod storage;
mod watches;

use serde::{Deserialize, Serialize};
use surehook_outbox::error_chain;
use utoipa::ToSchema;

use super::{App, AppError};
use crate::git::command::{Git, GitSettings};
use crate::store::lookup;

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Level {
    Ok,
    Warn,
    Fail,
}

/// One observation about the installation.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct Finding {
    /// The subject of the check.
    pub(crate) check: String,
    pub(crate) result: Level,
    /// The observation.
    pub(crate) found: String,
    /// The suggested fix, one step per line.
    pub(crate) advice: Option<String>,
}

/// The findings of all checks.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct DoctorReport {
    /// The worst result.
    pub(crate) result: Level,
    pub(crate) findings: Vec<Finding>,
}

/// Runs every check. A group that cannot run becomes a failed finding, and does not hide the others.
pub(crate) async fn check(app: &App) -> DoctorReport {
    let health = match lookup::health(&app.database).await {
        Ok(health) => health,
        Err(error) => return without_database(AppError::of_database(error, app.database.settings())).await,
    };
    let groups = [
        database::check(&app.database, &health).await,
        Ok(secrets::check(app).await),
        deliveries::check(&app.database, &health).await,
        retention::check(&app.database).await,
        alerts::check(&app.database, health.now).await,
        storage::check(app).await,
        remotes::check(&app.database).await,
    ];
    let mut findings = vec![check_git().await];
    for group in groups {
        findings.extend(group.unwrap_or_else(|error| vec![Finding::of_error("database", error)]));
    }
    DoctorReport { result: findings.iter().map(|finding| finding.result).max().unwrap_or(Level::Ok), findings }
}

/// Reports why the database is unusable, and runs the checks that do not need it.
pub(crate) async fn without_database(error: AppError) -> DoctorReport {
    DoctorReport { result: Level::Fail, findings: vec![check_git().await, Finding::of_error("database", error)] }
}

async fn check_git() -> Finding {
    match Git::new(GitSettings::default()).version().await {
        Ok(version) => Finding::ok("git", version),
        Err(error) => {
            Finding::fail("git", error_chain(&error), "Install git (on Debian and Ubuntu: apt-get install git).")
        }
    }
}

impl Finding {
    fn ok(check: &str, found: impl Into<String>) -> Self {
        Self { check: check.into(), result: Level::Ok, found: found.into(), advice: None }
    }

    fn warn(check: &str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { check: check.into(), result: Level::Warn, found: found.into(), advice: Some(advice.into()) }
    }

    fn fail(check: &str, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { check: check.into(), result: Level::Fail, found: found.into(), advice: Some(advice.into()) }
    }

    fn of_error(check: &str, error: AppError) -> Self {
        Self { check: check.into(), result: Level::Fail, found: error.message, advice: error.hint }
    }
}
