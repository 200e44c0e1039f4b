//! Checks the free space of the repositories' disk, and of the database's disk where this machine can see it.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use surehook_core::files::Space;
use surehook_core::model::alerts::problem::{Cause, Kind, Problem};
use surehook_store::alerts::capacity;
use surehook_store::repositories::lookup;
use uuid::Uuid;

use super::storage::is_local;
use super::{Finding, on_disk};
use crate::{App, AppError};

const KINDS: &[Kind] = &[Kind::DiskFull, Kind::DiskLow];

/// A directory whose disk must not fill up.
struct Directory {
    path: PathBuf,
    subject: String,
    contents: &'static str,
}

pub(super) async fn check(app: &App) -> Result<Vec<Finding>, AppError> {
    let mut directories = Vec::new();
    for (storage_id, path) in local_storages(app).await? {
        directories.push(Directory { path, subject: storage_id.to_string(), contents: "the repositories" });
    }
    if let Some(path) = capacity::local_directory(&app.database).await? {
        let wal = Directory { path: path.join("pg_wal"), subject: "wal".into(), contents: "the database's WAL" };
        directories.extend([Directory { path, subject: "database".into(), contents: "the database" }, wal]);
    }

    let mut devices = HashSet::new();
    let mut findings = Vec::new();
    for directory in directories {
        let path = directory.path.clone();
        let read = move || directory.path.metadata().ok().map(|found| (found.dev(), evaluate(&directory)));
        match on_disk(&path, read).await? {
            Some((device, found)) if devices.insert(device) => findings.extend(found),
            Some(_) => {}
            None => findings.push(Finding::unchecked(KINDS)),
        }
    }
    Ok(findings)
}

/// The ids and roots of the storages that this process can check.
pub(super) async fn local_storages(app: &App) -> Result<Vec<(Uuid, PathBuf)>, AppError> {
    let storages = lookup::storages(&app.database).await?.into_iter();
    let local = storages.filter(|storage| is_local(app, storage));
    Ok(local.map(|storage| (storage.storage_id, OsStr::from_bytes(&storage.root).into())).collect())
}

fn evaluate(directory: &Directory) -> Vec<Finding> {
    let Directory { path, subject, contents } = directory;
    let Ok(space) = Space::of(path) else { return vec![Finding::unchecked(KINDS)] };
    let disk = format!("the disk of {contents} on {}", surehook_core::config::node_name());
    let finding = |kind: Kind, state: &str, is_tentative: bool| {
        let cause = if kind == Kind::DiskFull { space.lack() } else { Cause::Unspecified };
        let problem = Problem::new(kind, subject, "", format!("{disk} is {state}: {space}")).with_cause(cause);
        let advice = format!("{}\nIt contains {}", kind.advice("").join("\n"), path.display());
        Finding::problem(Problem { is_tentative, ..problem }).with_advice(advice).with_check("disk")
    };
    // The tentative findings keep an open alert from resolving and reopening while the free space fluctuates.
    if space.is_full() {
        vec![finding(Kind::DiskFull, "full", false), finding(Kind::DiskLow, "low on space", true)]
    } else if space.is_almost_low() {
        vec![finding(Kind::DiskLow, "low on space", !space.is_low())]
    } else {
        vec![Finding::ok("disk", format!("{disk} has {space}"))]
    }
}
