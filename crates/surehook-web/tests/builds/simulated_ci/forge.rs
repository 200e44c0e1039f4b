//! The story's repository in the mock Gitea, and the webhooks that Gitea sends for its changes.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::{MockForge, NULL_ID};

use super::people::{Commit, CommitNumber, PullChange, RefChange};

pub(super) const APP: &str = "acme/app";
const IMPORT_REF: &str = "refs/import";
/// Fixed dates give a seed the same commit ids in every run.
const FIRST_COMMIT_AT_S: usize = 1_750_000_000;

/// The event's name and the body.
pub(super) type Webhook = (&'static str, Value);

#[derive(Default)]
pub(super) struct StoryRepository {
    pub(super) commit_ids: Vec<String>,
    commits: Vec<Commit>,
}

impl StoryRepository {
    /// Writes those of the commits that are new. No ref leads to them yet.
    pub(super) async fn import(&mut self, site: &ForgeSite, commits: &[Commit]) {
        if commits.len() == self.commits.len() {
            return;
        }
        let mut lines = Vec::new();
        for (number, commit) in commits.iter().enumerate().skip(self.commits.len()) {
            let mark = number + 1;
            lines.push(format!("commit {IMPORT_REF}\nmark :{mark}"));
            lines.push(format!("committer {0} <{0}@example.org> {1} +0000", commit.author, FIRST_COMMIT_AT_S + number));
            lines.push(format!("data {}\n{}", commit.message.len(), commit.message));
            for (command, parent) in ["from", "merge"].iter().zip(&commit.parents) {
                let name = self.commit_ids.get(*parent).cloned().unwrap_or_else(|| format!(":{}", parent + 1));
                lines.push(format!("{command} {name}"));
            }
            lines.push(format!("M 100644 inline {}\ndata <<END\n{number}\nEND\n\nget-mark :{mark}", commit.path));
        }
        let input = lines.join("\n") + "\n";
        let directory = site.mock.path(APP);
        let ids = site.test.git.at(&directory).feed(&["fast-import", "--quiet"], input.as_bytes()).await;
        std::fs::remove_file(directory.join(IMPORT_REF)).unwrap();
        self.commit_ids.extend(ids.lines().map(str::to_owned));
        self.commits = commits.to_vec();
    }

    /// Makes the change, and returns its webhooks without sending them.
    pub(super) fn apply(&self, mock: &MockForge, change: &RefChange, now: Timestamp) -> Vec<Webhook> {
        let after = self.commit_ids[change.after].as_str();
        let file = mock.path(APP).join(&change.ref_name);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, format!("{after}\n")).unwrap();
        if let Some(pull) = change.pull {
            return vec![change_pull(mock, pull, after)];
        }
        mock.update(APP, |repository| repository.activity_at = now);
        let before = change.before.map_or(NULL_ID, |before| self.commit_ids[before].as_str());
        let mut webhooks = mock.push_hooks(APP, &change.ref_name, before, after);
        for (_, body) in webhooks.iter_mut().filter(|(event, _)| *event == "push") {
            body["commits"] = change.commits.iter().map(|number| self.commit_json(*number)).collect();
            body["pusher"]["login"] = change.pusher.into();
            body["sender"]["login"] = change.pusher.into();
            body["total_commits"] = change.commits.len().into();
            body["head_commit"] = self.commit_json(change.after);
        }
        webhooks
    }

    /// For example, `c4 src/file.4, c3 docs/file.3`.
    pub(super) fn describe(&self, commits: &[CommitNumber]) -> String {
        Vec::from_iter(commits.iter().map(|number| format!("c{number} {}", self.commits[*number].path))).join(", ")
    }

    fn commit_json(&self, number: CommitNumber) -> Value {
        let commit = &self.commits[number];
        json!({
            "id": self.commit_ids[number], "message": commit.message,
            "added": [commit.path], "modified": [], "removed": [],
        })
    }
}

fn change_pull(mock: &MockForge, change: PullChange, head: &str) -> Webhook {
    if change.action == "opened" {
        mock.open_pull(APP, head, SignedDuration::ZERO);
    }
    mock.update_pull(APP, change.number, SignedDuration::ZERO, |pull| {
        pull.head = head.into();
        pull.branch = Some(change.branch.into());
        pull.is_open = change.action != "closed";
    });
    ("pull_request", serde_json::from_str(&mock.pull_hook_body(APP, change.number, change.action)).unwrap())
}
