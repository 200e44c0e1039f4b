//! The server's SQL, by table. The outbox's tables are accessed only through `surehook_outbox`.
#![expect(clippy::disallowed_methods, reason = "SQL is confined to store modules")]

pub(crate) mod access;
pub mod alerts;
pub(crate) mod audit;
pub mod cursors;
pub(crate) mod identity;
pub(crate) mod ids;
pub(crate) mod installation;
pub(crate) mod json;
pub(crate) mod lifecycle;
pub mod lookup;
pub(crate) mod push_search;
pub mod pushes;
pub(crate) mod remotes;
pub mod repositories;
pub(crate) mod repository_access;
pub(crate) mod routes;
pub(crate) mod scopes;
pub(crate) mod sequence;
pub(crate) mod sessions;
pub mod tokens;
pub(crate) mod watches;

use surehook_outbox::store::migrate::{Component, Migration, OUTBOX, migrate_all};
use surehook_outbox::store::{Database, DatabaseError};

pub use crate::compat::in_store::*;

/// The migrations for repositories, ref cursors, tokens and alerts.
pub const REPOSITORIES: &[Migration] = &[
    Migration { name: "20261202_repositories", sql: include_str!("../../migrations/20261202_repositories.sql") },
    Migration { name: "20261202_alerts", sql: include_str!("../../migrations/20261202_alerts.sql") },
    Migration { name: "20261222_alerts_muted", sql: include_str!("../../migrations/20261222_alerts_muted.sql") },
    Migration { name: "20261222_pushes", sql: include_str!("../../migrations/20261222_pushes.sql") },
    Migration {
        name: "20261225_repository_settings",
        sql: include_str!("../../migrations/20261225_repository_settings.sql"),
    },
    Migration {
        name: "20261226_repository_comments",
        sql: include_str!("../../migrations/20261226_repository_comments.sql"),
    },
    Migration { name: "20261226_watches", sql: include_str!("../../migrations/20261226_watches.sql") },
    Migration { name: "20261226_audit_log", sql: include_str!("../../migrations/20261226_audit_log.sql") },
    Migration { name: "20261226_remotes", sql: include_str!("../../migrations/20261226_remotes.sql") },
    Migration {
        name: "20261226_dashboard_sessions",
        sql: include_str!("../../migrations/20261226_dashboard_sessions.sql"),
    },
    Migration { name: "20261226_access", sql: include_str!("../../migrations/20261226_access.sql") },
    Migration { name: "20261227_remote_holds", sql: include_str!("../../migrations/20261227_remote_holds.sql") },
];

/// The migrations that also need the outbox's tables. Programs may apply [`REPOSITORIES`] without those.
const SUREHOOK_SERVER: &[Migration] = &[
    Migration { name: "20261226_search", sql: include_str!("../../migrations/20261226_search.sql") },
    Migration {
        name: "20261226_remote_encryption",
        sql: include_str!("../../migrations/20261226_remote_encryption.sql"),
    },
];

/// The tables of a server or worker.
pub(crate) const COMPONENTS: &[Component<'_>] =
    &[("outbox", OUTBOX), ("repositories", REPOSITORIES), ("surehook_server", SUREHOOK_SERVER)];

/// Applies pending migrations, all or none. Idempotent.
pub async fn prepare(database: &Database) -> Result<(), DatabaseError> {
    migrate_all(database, COMPONENTS).await.map(drop)
}
