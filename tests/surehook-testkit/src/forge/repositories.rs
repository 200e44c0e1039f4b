//! The mock's repositories, their statuses, and Git over HTTP.
#![expect(clippy::disallowed_methods, reason = "it starts git")]

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use super::{Dialect, PullRequest, State};
use crate::receiver::{MockResponse, Request};

/// A repository of the mock.
#[derive(Clone, Debug)]
pub struct Repository {
    /// The forge's id.
    pub id: i64,
    /// `OWNER/NAME`, or `GROUP/SUBGROUP/NAME`.
    pub full_name: String,
    /// What the API says. It does not move `HEAD`.
    pub default_branch: String,
    /// When it was created.
    pub created_at: Timestamp,
    /// Its last push, as the listing shows it.
    pub activity_at: Timestamp,
    /// The source of a fork.
    pub parent: Option<String>,
    /// A migration from another forge. GitHub shows it as a mirror.
    pub is_import: bool,
    /// The migration is still running. GitHub does not show that.
    pub is_importing: bool,
    /// Git needs the token either way.
    pub is_private: bool,
    /// If false, it has only issues, and Git does not find it. GitHub does not show that.
    pub has_code: bool,
    /// Only the API shows it. A test can still push.
    pub is_archived: bool,
    /// What the API says, whatever the files take. GitLab shows it only on request, and never in a group's listing.
    pub size_kib: u64,
    /// How long Git waits for each pack.
    pub pack_delay: Option<Duration>,
    /// If false, listings omit it, as when a page shifts.
    pub is_listed: bool,
    /// The token has no access, so the API and Git respond as if it did not exist.
    pub is_hidden: bool,
    /// It was deleted, and GitLab lists it until it is erased. The others do not show that.
    pub is_marked_for_deletion: bool,
    /// Replaces the clone URL in the API.
    pub clone_url: Option<String>,
    /// Its workflow runs on GitHub, or its pipelines on GitLab, as the API lists them.
    pub runs: Vec<Value>,
    /// The state of each workflow on GitHub, by its name.
    pub workflows: BTreeMap<String, String>,
    /// Whether each published release on GitHub is a prerelease, by its tag.
    pub releases: BTreeMap<String, bool>,
    /// The branch and the time of each push that its list of activity shows, oldest first.
    pub pushes: Vec<(String, Timestamp)>,
    pub(super) path: PathBuf,
    pub(super) reports: Vec<Report>,
    pub(super) pulls: Vec<PullRequest>,
}

/// A status or a check run.
#[derive(Clone, Debug)]
pub(super) struct Report {
    pub(super) id: i64,
    pub(super) sha: String,
    pub(super) context: String,
    pub(super) state: String,
    pub(super) is_check_run: bool,
    pub(super) reported_at: Timestamp,
    /// Fields that are added to its JSON, or replace those there.
    pub(super) fields: Value,
}

impl State {
    /// Writes the files itself, because starting Git would dominate a test with many repositories.
    pub(super) fn create(&mut self, full_name: &str) -> i64 {
        let id = self.next_id();
        let path = self.directory.path().join(format!("{id}.git"));
        for directory in ["objects", "refs"] {
            std::fs::create_dir_all(path.join(directory)).expect("the repository's directory");
        }
        std::fs::write(path.join("HEAD"), "ref: refs/heads/main\n").expect("HEAD");
        std::fs::write(path.join("config"), "[core]\n\tbare = true\n").expect("the repository's configuration");
        self.repositories.push(Repository {
            id,
            full_name: full_name.into(),
            default_branch: "main".into(),
            created_at: self.now(),
            activity_at: self.now(),
            parent: None,
            is_import: false,
            is_importing: false,
            is_private: true,
            has_code: true,
            is_archived: false,
            size_kib: 0,
            pack_delay: None,
            is_listed: true,
            is_hidden: false,
            is_marked_for_deletion: false,
            clone_url: None,
            runs: Vec::new(),
            workflows: BTreeMap::new(),
            releases: BTreeMap::new(),
            pushes: Vec::new(),
            path,
            reports: Vec::new(),
            pulls: Vec::new(),
        });
        id
    }

    pub(super) fn fork(&mut self, source: &str, full_name: &str) -> i64 {
        let (id, source_path) = (self.create(full_name), self.named(source).path.clone());
        let fork = self.named(full_name);
        fork.parent = Some(source.into());
        git(
            &fork.path,
            [OsStr::new("fetch"), OsStr::new("--quiet"), source_path.as_os_str(), OsStr::new("refs/*:refs/*")],
        );
        id
    }

    /// Check runs and GitLab's statuses change in place, unless their `fields` differ.
    pub(super) fn report(
        &mut self,
        full_name: &str,
        sha: &str,
        context: &str,
        state: &str,
        is_check_run: bool,
        fields: Value,
    ) {
        let (id, reported_at, replaces) = (self.next_id(), self.now(), is_check_run || self.dialect == Dialect::Gitlab);
        let reports = &mut self.named(full_name).reports;
        let is_same = |old: &Report| old.sha == sha && old.context == context && old.is_check_run == is_check_run;
        reports.retain(|old| !(replaces && is_same(old) && old.fields == fields));
        reports.push(Report {
            id,
            sha: sha.into(),
            context: context.into(),
            state: state.into(),
            is_check_run,
            reported_at,
            fields,
        });
    }
}

fn command(repository: &Path) -> Command {
    let mut command = Command::new(crate::prerequisite::locate("git").expect("git is on PATH"));
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("GIT_CONFIG_NOSYSTEM", "1");
    command.current_dir(repository).args(["-c", "user.name=Ada Example", "-c", "user.email=ada@example.org"]);
    command.args(["-c", "maintenance.auto=false", "-c", "receive.autogc=false"]);
    command
}

pub(super) fn git(repository: &Path, arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> String {
    let output = command(repository).args(arguments).output().expect("git starts");
    assert!(output.status.success(), "git: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim_end().to_owned()
}

pub(super) fn commit(repository: &Path, branch: &str, number: i64) -> String {
    let (name, message) = (format!("refs/heads/{branch}"), format!("Change {number}"));
    let (tree, parent) =
        (git(repository, ["mktree"]), git(repository, ["for-each-ref", "--format=%(objectname)", name.as_str()]));
    let mut arguments = vec!["commit-tree", tree.as_str(), "-m", message.as_str()];
    if !parent.is_empty() {
        arguments.extend(["-p", parent.as_str()]);
    }
    let sha = git(repository, arguments);
    git(repository, ["update-ref", name.as_str(), sha.as_str()]);
    sha
}

/// Runs `git http-backend` for `path`, which is relative to the repository.
pub(super) fn serve(repository: &Path, path: &str, query: &str, request: &Request) -> MockResponse {
    let mut input = tempfile::tempfile().expect("a temporary file");
    input.write_all(&request.body).and_then(|()| input.rewind()).expect("the request is written");
    let header = |name: &str| request.header(name).unwrap_or_default();
    let mut backend = command(repository);
    backend.arg("http-backend").stdin(input).env("GIT_PROJECT_ROOT", repository).envs([
        ("GIT_HTTP_EXPORT_ALL", "1"),
        ("REMOTE_USER", "ada"),
        ("PATH_INFO", path),
        ("QUERY_STRING", query),
        ("REQUEST_METHOD", request.method.as_str()),
        ("CONTENT_TYPE", header("content-type")),
        ("HTTP_CONTENT_ENCODING", header("content-encoding")),
        ("GIT_PROTOCOL", header("git-protocol")),
    ]);
    let output = backend.output().expect("git starts").stdout;
    let Some(end) = output.windows(4).position(|bytes| bytes == b"\r\n\r\n") else { return MockResponse::status(500) };
    let head = String::from_utf8_lossy(&output[..end]);
    let field = |name: &str| head.lines().find_map(|line| line.strip_prefix(name));
    let code = field("Status: ").and_then(|status| status.get(..3)?.parse().ok()).unwrap_or(200);
    let headers = Vec::from_iter(field("Content-Type: ").map(|value| ("Content-Type".to_owned(), value.to_owned())));
    MockResponse::Status { code, headers, body: output[end + 4..].to_vec() }
}
