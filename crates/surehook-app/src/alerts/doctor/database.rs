//! Checks for database conditions that block delivery or weaken its guarantees.

use surehook_core::model::alerts::problem::{DATABASE_SUBJECT, Kind, Member, Problem};
use surehook_outbox::store::installation::access;
use surehook_runtime::migrate::{ownership, privileges};
use surehook_runtime::{Database, HostWithoutTls};
use surehook_store::access::database_roles;
use surehook_store::alerts::capacity;
use surehook_store::installation;
use surehook_store::postgres;

use super::{Finding, Level, Purpose, duplicate_ids, on_disk};
use crate::AppError;
use crate::alerts::sql::diagnostics;
use crate::alerts::sql::diagnostics::Health;

const TRANSACTION_AGE_MAX_S: f64 = 300.0;

pub(super) async fn check(database: &Database, health: &Health, purpose: Purpose) -> Result<Vec<Finding>, AppError> {
    let schema = health.schema_version.as_deref().unwrap_or("none");
    let mut findings = vec![
        Finding::ok("database", "reachable, and its schema is up to date"),
        Finding::ok("PostgreSQL", format!("version {}, schema {schema}", health.server_version)),
    ];

    if let Some(cause) = capacity::probe(database).await? {
        findings.push(Finding::problem(Problem::database_unwritable(cause)).with_check("database"));
    } else if purpose == Purpose::Report
        && let Err(error) = access::probe_writes(database).await
    {
        // A running process finds this with its self-check.
        let error = AppError::of_database(error, database.settings()).after("cannot claim or record deliveries: ");
        findings.push(Finding::of_error("workers", error));
    }

    let mut notice =
        |kind, details: String| findings.push(Finding::problem(Problem::new(kind, DATABASE_SUBJECT, "", details)));
    if database.skipped_certificate_verification() {
        notice(Kind::TlsUnverified, "the database server's certificate is not verified".into());
    }
    if !installation::has_fsync(database).await? {
        notice(Kind::FsyncOff, "fsync is off: a power failure can lose or corrupt committed data".into());
    }
    if health.oldest_transaction_s > TRANSACTION_AGE_MAX_S {
        notice(Kind::LongTransaction, format!("a transaction has been open for {:.0} s", health.oldest_transaction_s));
    }

    findings.extend(check_privileges(database).await?);
    if purpose == Purpose::Report {
        findings.extend(check_owning_login(database).await?);
        findings.extend(list_producers(database).await?);
        findings.extend(check_access(database).await?);
        findings.extend(check_hidden_transactions(database).await?);
        findings.extend(check_pending_update(database).await?);
        findings.extend(database.find_hosts_without_tls().await.into_iter().map(report_host_without_tls));
    }
    findings.extend(duplicate_ids::check(database).await?);
    Ok(findings)
}

/// A standby without TLS would otherwise be noticed only at a failover.
fn report_host_without_tls(HostWithoutTls { host, reason, is_confirmed }: HostWithoutTls) -> Finding {
    if is_confirmed {
        let found = format!("surehook cannot use the database host {host}: {reason}");
        Finding::fail("TLS", found, "Enable TLS on that host, or set sslmode in the database URL.")
    } else {
        let found = format!("cannot check that the database host {host} accepts TLS: {reason}");
        Finding::warn("TLS", found, "Start that host, or remove it from the database URL.")
    }
}

/// Separate roles are the recommended set-up, and the grant also reveals their queries, so this is no warning.
async fn check_hidden_transactions(database: &Database) -> Result<Option<Finding>, AppError> {
    let Some((roles, grant)) = database_roles::hidden_roles(database).await? else { return Ok(None) };
    let found = format!("surehook cannot see whether these roles have a long transaction: {roles}");
    let advice =
        format!("To check them too, run as an administrator: {grant}\nThat also shows their queries to surehook.");
    Ok(Some(Finding::new("transactions", Level::Ok, found, Some(advice))))
}

/// No package restarts the embedded server. It keeps working after an update, so this opens no alert.
async fn check_pending_update(database: &Database) -> Result<Option<Finding>, AppError> {
    let Some(cluster) = capacity::local_directory(database).await? else { return Ok(None) };
    let path = cluster.clone();
    // The check of the disks reports one that does not respond.
    if !on_disk(&path, move || postgres::awaits_restart(&cluster)).await.unwrap_or(false) {
        return Ok(None);
    }

    let found = "its package was updated, but the embedded server still runs the earlier version";
    let advice =
        "To apply the update, restart surehook. If several services share the data directory, stop them all first.";
    Ok(Some(Finding::warn("PostgreSQL", found, advice)))
}

/// A permanent login can own the installation on purpose, so this opens no alert.
async fn check_owning_login(database: &Database) -> Result<Option<Finding>, AppError> {
    let Some((login, statements)) = database_roles::owning_login(database).await? else { return Ok(None) };
    let found = format!("surehook's tables belong to the login {login}, so DROP OWNED would destroy them with it");
    let advice = format!(
        "Before you replace that login, choose a role that it and its successors are members of. That role can read the \
         endpoints' secrets, so it must not be your application's. Then run as the login: {statements}"
    );
    Ok(Some(Finding::warn("database", found, advice)))
}

async fn list_producers(database: &Database) -> Result<Option<Finding>, AppError> {
    let roles = database_roles::producers(database).await?;
    if roles.is_empty() {
        return Ok(None);
    }
    let found = format!("these roles and their members can publish, besides the tables' owner: {}", roles.join(", "));
    Ok(Some(Finding::ok("producers", found)))
}

/// A role is usually locked out on purpose, and a worker soon applies row security, so this opens no alert.
async fn check_access(database: &Database) -> Result<Vec<Finding>, AppError> {
    let finding = |notice: access::AccessNotice| {
        let level = if notice.is_exposure { Level::Warn } else { Level::Ok };
        Finding::new("database", level, notice.problem, Some(notice.remedy))
    };
    Ok(access::access_notices(database).await?.into_iter().map(finding).collect())
}

async fn check_privileges(database: &Database) -> Result<Option<Finding>, AppError> {
    let mut revokes = diagnostics::unsafe_public_grants(database).await?;
    let mut found = Vec::new();
    let mut members = Vec::new();
    if !revokes.is_empty() {
        members.push(Member::new("PUBLIC", "PUBLIC"));
        found.push("PUBLIC can call or influence functions that run as the owner of the outbox".to_owned());
    }

    let by_default = privileges::find_default_grantees(&database.session().await?, surehook_store::COMPONENTS).await?;
    let mut exposed = database_roles::exposed_roles(database).await?;
    exposed.retain(|(role, _)| by_default.as_ref().is_none_or(|by_default| !by_default.roles.contains(role)));
    let (roles, statements): (Vec<_>, Vec<_>) = exposed.into_iter().unzip();
    if !roles.is_empty() {
        found.push(format!("other roles have privileges on surehook's tables: {}", roles.join(", ")));
    }
    members.extend(roles.iter().map(|role| Member::new(role, role)));
    revokes.extend(statements);
    let mut advice = Vec::new();
    if !revokes.is_empty() {
        advice.push(format!("Run: {}\nA producer needs only EXECUTE on outbox_publish.", revokes.join(" ")));
    }

    if let Some(privileges::DefaultGrantees { roles, statements }) = &by_default {
        found.push(format!("default privileges have opened surehook's tables or functions to {}", roles.join(", ")));
        advice.push(format!(
            "To end their access, run: {statements}\n\
             If one of them is your producer, grant it the function that it calls in the same transaction, such as: \
             GRANT EXECUTE ON FUNCTION outbox_publish TO <role>;"
        ));
        members.extend(roles.iter().map(|role| Member::new(role, role)));
    }

    let strays = ownership::find_strays(&database.session().await?, surehook_store::COMPONENTS).await?;
    if let Some(strays) = &strays {
        found.push(strays.problem());
        advice.push(strays.remedy());
        members.extend(strays.roles.iter().map(|role| Member::new(format!("owner {role}"), role)));
    }

    if found.is_empty() {
        return Ok(None);
    }
    let problem = Problem::new(Kind::DatabasePrivileges, DATABASE_SUBJECT, "", found.join("; ")).with_members(members);
    let mut finding = Finding::problem(problem).with_advice(advice.join("\n"));
    // Unlike a grant, default privileges and a wrong owner are nobody's decision about surehook.
    if by_default.is_some() || strays.is_some() {
        finding.result = Level::Fail;
    }
    Ok(Some(finding))
}
