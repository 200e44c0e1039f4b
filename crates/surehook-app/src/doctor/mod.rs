//! The health checks. `doctor` runs them on request, and the server's health loop runs them to open and resolve alerts.
//! Each `Check` is one submodule.

mod alerts;
mod builds;
mod database;
mod deliveries;
mod disks;
mod endpoints;
mod files;
mod finding;
mod forges;
mod imported;
mod jobs;
mod locks;
mod missing_builds;
mod missing_builds_text;
pub mod monitor;
mod relay;
mod remotes;
mod repositories;
mod retention;
mod secrets;
mod storage;
mod watches;

use strum::IntoEnumIterator as _;
use surehook_git::command::{Git, GitSettings};
use surehook_outbox::error_chain;
use surehook_store::lookup::{self, Health};

pub use self::finding::{DoctorReport, Finding, Level};
use super::{App, AppError};

/// A group of checks. Its name is stored with the alerts that it opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumIter, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
enum Check {
    // Causes are checked first, so that their alerts explain those of their effects.
    Disks,
    Files,
    Database,
    Secrets,
    Deliveries,
    Endpoints,
    Builds,
    MissingBuilds,
    Jobs,
    Retention,
    Repositories,
    Storage,
    Forges,
    Relay,
    Remotes,
}

impl Check {
    async fn run(self, app: &App, health: &Health) -> Result<Vec<Finding>, AppError> {
        match self {
            Self::Disks => disks::check(app).await,
            Self::Files => files::check(app).await,
            Self::Database => database::check(&app.database, health).await,
            Self::Secrets => secrets::check(app).await,
            Self::Deliveries => deliveries::check(&app.database, health).await,
            Self::Endpoints => endpoints::check(&app.database, health).await,
            Self::Builds => builds::check(&app.database).await,
            Self::MissingBuilds => missing_builds::check(&app.database).await,
            Self::Jobs => jobs::check(&app.database).await,
            Self::Retention => retention::check(&app.database).await,
            Self::Repositories => repositories::check(&app.database).await,
            Self::Storage => storage::check(app).await,
            Self::Forges => forges::check(&app.database).await,
            Self::Relay => relay::check(&app.database).await,
            Self::Remotes => remotes::check(&app.database).await,
        }
    }

    /// Whether the result depends on the machine and the account that run the check.
    fn is_local(self) -> bool {
        matches!(self, Self::Disks | Self::Files | Self::Storage)
    }

    fn name(self) -> &'static str {
        self.into()
    }
}

/// Runs every check, and adds the open alerts. A check that cannot run becomes a failed finding.
pub async fn check(app: &App) -> DoctorReport {
    let health = match lookup::health(&app.database).await {
        Ok(health) => health,
        Err(error) => return without_database(AppError::of_database(error, app.database.settings())).await,
    };
    let mut findings = vec![check_git().await];
    let mut repeated = Vec::new();
    for check in Check::iter() {
        match check.run(app, &health).await {
            Ok(found) => {
                findings.extend(found);
                repeated.extend((!check.is_local()).then_some(check.name()));
            }
            Err(error) => findings.push(Finding::of_error(check.name(), error)),
        }
    }
    if let Err(error) = alerts::add(app, &repeated, health.now, &mut findings).await {
        findings.push(Finding::of_error("database", error));
    }
    DoctorReport::of(findings)
}

/// Reports why the database is unusable, and runs the checks that do not need it.
pub async fn without_database(error: AppError) -> DoctorReport {
    DoctorReport::of(vec![check_git().await, Finding::of_error("database", error)])
}

async fn check_git() -> Finding {
    match Git::new(GitSettings::default()).version().await {
        Ok(version) => Finding::ok("git", version),
        Err(error) => {
            Finding::fail("git", error_chain(&error), "Install git (on Debian and Ubuntu: apt-get install git).")
        }
    }
}
