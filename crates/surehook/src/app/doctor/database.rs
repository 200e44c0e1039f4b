//! Checks for database conditions that block delivery or weaken its guarantees.

use surehook_outbox::Database;
use surehook_outbox::store::diagnostics;

use super::Finding;
use crate::app::AppError;
use crate::store::installation;
use crate::store::lookup::Health;

const TRANSACTION_AGE_MAX_S: f64 = 300.0;

pub(super) async fn check(database: &Database, health: &Health) -> Result<Vec<Finding>, AppError> {
    let schema = health.schema_version.as_deref().unwrap_or("none");
    let mut findings = vec![
        Finding::ok("database", "reachable, and its schema is up to date"),
        Finding::ok("PostgreSQL", format!("version {}, schema {schema}", health.server_version)),
    ];
    if let Err(error) = diagnostics::probe_writes(database).await {
        let mut error = AppError::of_database(error, database.settings());
        error.message.insert_str(0, "cannot claim or record deliveries: ");
        findings.push(Finding::of_error("workers", error));
    }
    if database.skipped_certificate_verification() {
        let advice = "Set sslmode=verify-full, and sslrootcert to the CA's certificate file or to system.";
        findings.push(Finding::warn("TLS", "the database server's certificate is not verified", advice));
    }
    if !installation::has_fsync(database).await? {
        let found = "fsync is off: a power failure can lose or corrupt committed data";
        findings.push(Finding::warn("durability", found, "Set fsync = on in postgresql.conf."));
    }
    let revokes = diagnostics::unsafe_public_grants(database).await?;
    if !revokes.is_empty() {
        let found = "PUBLIC can call or influence functions that run as the owner of the outbox";
        findings.push(Finding::warn("privileges", found, format!("Run: {}", revokes.join(" "))));
    }
    if health.oldest_transaction_s > TRANSACTION_AGE_MAX_S {
        let found = format!("a transaction has been open for {:.0} s", health.oldest_transaction_s);
        findings.push(Finding::warn(
            "transactions",
            found,
            "It blocks vacuum. Find it by xact_start in pg_stat_activity.",
        ));
    }
    Ok(findings)
}
