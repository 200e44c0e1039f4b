//! A directory of repositories to import, and their events.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use serde_json::Value;
use surehook_testkit::git::Checkout;

use crate::world::{Running, World};

/// Scans so rarely that only a hook notification can explain an event.
const NO_SCAN: &str = "[shutdown]\ngrace_s = 2\n[scan]\nevery_s = 3600\n[worker]\npoll_ms = 100\n";

/// A world with a directory of external repositories.
pub(crate) struct Fixture {
    pub(crate) world: World,
    directory: tempfile::TempDir,
}

/// The ref, old value and new value of each event.
pub(crate) type RefUpdates = Vec<(String, String, String)>;

pub(crate) fn zeros() -> String {
    "0".repeat(40)
}

impl Fixture {
    pub(crate) async fn new() -> Self {
        let directory = tempfile::Builder::new().prefix("surehook-import-").tempdir().unwrap();
        // Other accounts may pass, as they may in /srv.
        std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
        Self { world: World::new().await, directory }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Creates an empty bare repository.
    pub(crate) async fn bare(&self, name: &str) -> Checkout<'_> {
        let path = self.path(name);
        self.world.git.ok(["init", "--quiet", "--bare", "--", path.to_str().unwrap()]).await;
        self.world.git.at(path)
    }

    /// A bare repository with one commit on `main`, and a working copy that can push to it.
    pub(crate) async fn with_a_commit(&self, name: &str) -> (Checkout<'_>, Checkout<'_>, String) {
        let bare = self.bare(name).await;
        let work = self.world.checkout(&format!("file://{}", bare.path().display())).await;
        let first = work.commit("a", "1").await;
        work.ok(["push", "--quiet", "origin", "main"]).await;
        (bare, work, first)
    }

    pub(crate) fn import(&self, bare: &Checkout<'_>, more: &[&str]) -> Value {
        self.world.json(&[&["repo", "import", bare.path().to_str().unwrap()], more].concat())
    }

    /// Expects exit code 1, and returns the two lines of the error: problem and advice.
    pub(crate) fn fails(&self, arguments: &[&str]) -> (String, String) {
        let output = self.world.command(&self.world.database_url, arguments).output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(1), "{text}");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines.len(), 2, "{text}");
        (lines[0].strip_prefix("error: ").unwrap().to_owned(), lines[1].to_owned())
    }

    /// Starts a server that scans only at startup.
    pub(crate) fn serve_without_scan(&self) -> Running {
        let config = self.world.data().join("no-scan.toml");
        std::fs::write(&config, NO_SCAN).unwrap();
        let arguments = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
        self.world.start_with(&self.world.database_url, &arguments)
    }

    /// The captured updates of a repository, in order.
    pub(crate) async fn updates(&self, name: &str) -> RefUpdates {
        let sql = "SELECT payload FROM outbox_events WHERE aggregate_name = $1";
        let rows = self.world.sql.query(sql, &[&name]).await.unwrap();
        let mut payloads: Vec<Value> = rows.iter().map(|row| serde_json::from_slice(row.get(0)).unwrap()).collect();
        payloads.sort_by_key(|payload| payload["sequence"].as_i64().unwrap());
        for (index, payload) in payloads.iter().enumerate() {
            assert_eq!(payload["sequence"], index + 1, "{name}");
        }
        let text = |payload: &Value, field: &str| payload[field].as_str().unwrap().to_owned();
        payloads.iter().map(|updates| (text(updates, "ref"), text(updates, "before"), text(updates, "after"))).collect()
    }

    /// Waits for at least `count` updates of a repository, and returns all.
    pub(crate) async fn until_updates(&self, name: &str, count: usize) -> RefUpdates {
        let sql =
            format!("SELECT (count(*) >= {count})::integer::bigint FROM outbox_events WHERE aggregate_name = '{name}'");
        self.world.until(&format!("event {count} of {name}"), &sql).await;
        self.updates(name).await
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        // A killed server leaves its hook socket behind.
        let id = std::fs::read_to_string(self.world.data().join("repositories/storage-id")).unwrap_or_default();
        if !id.is_empty() {
            let _ = std::fs::remove_file(format!("/run/surehook/{}.bell", id.trim().replace('-', "")));
        }
    }
}

/// Like [`all_files`], without objects, refs and reflogs.
pub(crate) fn settings_of(bare: &Path) -> BTreeMap<PathBuf, (u32, u32, Vec<u8>)> {
    let mut files = all_files(bare);
    files.retain(|path, _| !["objects", "refs", "logs"].iter().any(|directory| path.starts_with(bare.join(directory))));
    files
}

/// The same of everything in it.
pub(crate) fn all_files(directory: &Path) -> BTreeMap<PathBuf, (u32, u32, Vec<u8>)> {
    let mut found = BTreeMap::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).unwrap() {
            let path = entry.unwrap().path();
            let metadata = std::fs::symlink_metadata(&path).unwrap();
            let bytes = if metadata.is_file() { std::fs::read(&path).unwrap() } else { Vec::new() };
            if metadata.is_dir() {
                directories.push(path.clone());
            }
            found.insert(path, (metadata.uid(), metadata.mode(), bytes));
        }
    }
    found
}
