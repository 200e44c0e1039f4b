//! Reads what a forge's webhook means for builds: a pull request has changed, or a commit has a new status.

use jiff::Timestamp;
use serde_json::Value;
use strum::{EnumString, IntoStaticStr};

use super::Update;
use crate::model::filter::has_skip_marker;
use crate::model::forge::ForgeKind;

/// The default prefixes by which Gitea marks a draft, in any case.
const DRAFT_PREFIXES: [&str; 2] = ["wip:", "[wip]"];
const BRANCH_BYTES_MAX: usize = 4096;

/// The values of `--expect-pull-requests`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, EnumString)]
#[strum(serialize_all = "kebab-case")]
pub enum ExpectedPullRequests {
    #[default]
    All,
    NoForks,
    None,
}

impl ExpectedPullRequests {
    /// Pushes are always included.
    pub fn includes(self, update: &Update) -> bool {
        !update.target.is_pull_request() || self.includes_pull_request(update.is_from_fork)
    }

    pub(crate) fn includes_pull_request(self, is_from_fork: bool) -> bool {
        match self {
            Self::All => true,
            Self::NoForks => !is_from_fork,
            Self::None => false,
        }
    }
}

/// A change of a pull request that starts or ends an expectation. It is stored, so names must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum PullRequestChange {
    /// It was opened, or has a new head.
    Updated,
    /// It was reopened, or is no longer a draft.
    Resumed,
    Draft,
    /// It was closed or merged.
    Closed,
}

/// A webhook about a pull request or merge request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PullRequestEvent {
    /// `refs/pull/N/head` or `refs/merge-requests/N/head`.
    pub ref_name: String,
    pub change: PullRequestChange,
    pub head_sha: String,
    /// The source branch.
    pub branch: String,
    /// The target branch. Empty if it is unknown.
    pub base_branch: String,
    pub is_from_fork: bool,
    /// Whether its title asks to skip CI, or its head commit does and the webhook has that message.
    pub has_skip_marker: bool,
    /// By the forge's clock.
    pub updated_at: Option<Timestamp>,
}

impl PullRequestEvent {
    /// `None` for a change that does not concern builds, such as a label, and for a body without a number or a needed head.
    pub fn read(kind: ForgeKind, body: &Value) -> Option<Self> {
        match kind {
            ForgeKind::Github | ForgeKind::Gitea => Self::read_pull_request(kind, body),
            ForgeKind::Gitlab => Self::read_merge_request(body),
        }
    }

    fn read_pull_request(kind: ForgeKind, body: &Value) -> Option<Self> {
        let fields = &body["pull_request"];
        let change = match body["action"].as_str()? {
            "closed" | "deleted" => PullRequestChange::Closed,
            _ if fields["state"] == "closed" => PullRequestChange::Closed,
            _ if is_draft(kind, fields) => PullRequestChange::Draft,
            "opened" | "synchronize" | "synchronized" => PullRequestChange::Updated,
            "reopened" | "ready_for_review" => PullRequestChange::Resumed,
            "edited" if was_draft(kind, body) == Some(true) => PullRequestChange::Resumed,
            _ => return None,
        };
        let base_id = fields["base"]["repo"]["id"].as_i64().or(body["repository"]["id"].as_i64());
        // The repository of a deleted fork is null.
        let head_id = fields["head"].get("repo").map_or(base_id, |repository| repository["id"].as_i64());
        Some(Self {
            ref_name: format!("refs/pull/{}/head", fields["number"].as_u64().or(body["number"].as_u64())?),
            change,
            head_sha: head(change, &fields["head"]["sha"])?,
            branch: branch(&fields["head"]["ref"]),
            base_branch: branch(&fields["base"]["ref"]),
            is_from_fork: head_id != base_id,
            has_skip_marker: is_marked(&fields["title"]),
            updated_at: time(&fields["updated_at"]),
        })
    }

    fn read_merge_request(body: &Value) -> Option<Self> {
        let fields = &body["object_attributes"];
        let is_closed = fields["state"] == "closed" || fields["state"] == "merged";
        let change = match fields["action"].as_str()? {
            action if is_closed || action == "close" || action == "merge" => PullRequestChange::Closed,
            _ if is_draft(ForgeKind::Gitlab, fields) => PullRequestChange::Draft,
            "open" => PullRequestChange::Updated,
            "update" if fields["oldrev"].is_string() => PullRequestChange::Updated,
            "update" if was_draft(ForgeKind::Gitlab, body) == Some(true) => PullRequestChange::Resumed,
            "reopen" => PullRequestChange::Resumed,
            _ => return None,
        };
        Some(Self {
            ref_name: format!("refs/merge-requests/{}/head", fields["iid"].as_u64()?),
            change,
            head_sha: head(change, &fields["last_commit"]["id"])?,
            branch: branch(&fields["source_branch"]),
            base_branch: branch(&fields["target_branch"]),
            is_from_fork: fields["source_project_id"] != fields["target_project_id"],
            has_skip_marker: is_marked(&fields["title"]) || is_marked(&fields["last_commit"]["message"]),
            updated_at: time(&fields["updated_at"]),
        })
    }
}

/// Whether webhooks with this name are about pull requests.
pub fn is_pull_request_event(name: &str) -> bool {
    matches!(name, "pull_request" | "merge_request")
}

/// Whether the fields of a pull request, from the API or a webhook, mark it as a draft.
pub fn is_draft(kind: ForgeKind, fields: &Value) -> bool {
    let has_prefix = || fields["title"].as_str().and_then(without_draft_prefix).is_some();
    match kind {
        ForgeKind::Github => fields["draft"] == true,
        // Older versions have only the title.
        ForgeKind::Gitea => fields["draft"].as_bool().unwrap_or_else(has_prefix),
        ForgeKind::Gitlab => fields["draft"] == true || fields["work_in_progress"] == true,
    }
}

/// Whether the pull request was a draft before the change that a webhook reports. `None` if that change cannot have
/// affected it.
pub fn was_draft(kind: ForgeKind, body: &Value) -> Option<bool> {
    match kind {
        ForgeKind::Github if body["action"] == "ready_for_review" => Some(true),
        ForgeKind::Github => (body["action"] == "converted_to_draft").then_some(false),
        ForgeKind::Gitea => Some(without_draft_prefix(body["changes"]["title"]["from"].as_str()?).is_some()),
        ForgeKind::Gitlab => body["changes"]["draft"]["previous"].as_bool(),
    }
}

/// The rest of a title by which Gitea marks a draft. `None` for other titles.
pub fn without_draft_prefix(title: &str) -> Option<&str> {
    DRAFT_PREFIXES.iter().find_map(|prefix| {
        let (start, rest) = title.split_at_checked(prefix.len())?;
        start.eq_ignore_ascii_case(prefix).then_some(rest.trim_start())
    })
}

/// The number in the ref of a pull request or merge request.
pub fn number_in(ref_name: &str) -> Option<&str> {
    ref_name.strip_prefix("refs/pull/").or(ref_name.strip_prefix("refs/merge-requests/"))?.strip_suffix("/head")
}

/// For a webhook that reports on a build, the JSON pointer to its commit.
pub fn built_commit_pointer(name: &str) -> Option<String> {
    match name {
        "status" | "job" => Some("/sha".to_owned()),
        "check_run" | "check_suite" | "workflow_run" | "workflow_job" => Some(format!("/{name}/head_sha")),
        "pipeline" => Some("/object_attributes/sha".to_owned()),
        _ => None,
    }
}

/// A full commit id, in lowercase.
pub fn commit(value: &Value) -> Option<String> {
    let is_id = |id: &&str| matches!(id.len(), 40 | 64) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    value.as_str().filter(is_id).map(str::to_ascii_lowercase)
}

/// A pull request whose branch or fork was deleted can lack a head, and must still end its expectation.
fn head(change: PullRequestChange, value: &Value) -> Option<String> {
    let is_ending = matches!(change, PullRequestChange::Closed | PullRequestChange::Draft);
    commit(value).or_else(|| is_ending.then(|| "0".repeat(40)))
}

fn is_marked(text: &Value) -> bool {
    text.as_str().is_some_and(has_skip_marker)
}

fn branch(value: &Value) -> String {
    let is_storable = |name: &&str| name.len() <= BRANCH_BYTES_MAX && !name.contains(char::is_control);
    value.as_str().filter(is_storable).unwrap_or_default().to_owned()
}

/// GitLab also writes `2026-01-31 12:00:00 UTC`.
fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.replace(" UTC", "Z").parse().ok().filter(|time| *time >= Timestamp::UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::ForgeKind::{Gitea, Github, Gitlab};
    use super::PullRequestChange::{Closed, Draft, Resumed, Updated};
    use super::*;

    /// `fields` are those of the pull request.
    fn read(kind: ForgeKind, action: &str, fields: Value, changes: Value) -> Option<PullRequestEvent> {
        let sha = "a".repeat(40);
        let mut all = json!({
            "number": 7, "head": { "sha": sha, "ref": "topic", "repo": { "id": 1 } }, "base": { "repo": { "id": 1 } },
            "iid": 7, "action": action, "last_commit": { "id": sha }, "source_branch": "topic",
            "source_project_id": 1, "target_project_id": 1,
        });
        all.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let name = if kind == Gitlab { "object_attributes" } else { "pull_request" };
        PullRequestEvent::read(kind, &json!({ "action": action, name: all, "changes": changes }))
    }

    #[test]
    fn only_some_actions_start_or_end_an_expectation() {
        let was_wip = json!({ "title": { "from": "WIP: Add" } });
        let none = || json!({});
        for (kind, action, fields, changes, expected) in [
            (Github, "opened", none(), none(), Some(Updated)),
            (Github, "synchronize", none(), none(), Some(Updated)),
            (Github, "reopened", none(), none(), Some(Resumed)),
            (Github, "ready_for_review", json!({ "draft": false }), none(), Some(Resumed)),
            (Github, "opened", json!({ "draft": true }), none(), Some(Draft)),
            (Github, "converted_to_draft", json!({ "draft": true }), none(), Some(Draft)),
            (Github, "opened", json!({ "title": "WIP: Add" }), none(), Some(Updated)),
            (Github, "edited", none(), was_wip.clone(), None),
            (Github, "labeled", none(), none(), None),
            (Github, "closed", json!({ "draft": true }), none(), Some(Closed)),
            (Github, "synchronize", json!({ "state": "closed" }), none(), Some(Closed)),
            (Github, "opened", json!({ "head": { "sha": "main" } }), none(), None),
            (Gitea, "synchronized", none(), none(), Some(Updated)),
            (Gitea, "opened", json!({ "title": "[WIP] Add" }), none(), Some(Draft)),
            (Gitea, "edited", json!({ "draft": false }), was_wip.clone(), Some(Resumed)),
            (Gitea, "edited", json!({ "draft": true }), was_wip, Some(Draft)),
            (Gitea, "edited", none(), json!({ "title": { "from": "Ad" } }), None),
            (Gitea, "deleted", none(), none(), Some(Closed)),
            (Gitea, "closed", json!({ "head": { "sha": "" } }), none(), Some(Closed)),
            (Gitlab, "close", json!({ "last_commit": null }), none(), Some(Closed)),
            (Gitea, "label_updated", none(), none(), None),
            (Gitlab, "open", none(), none(), Some(Updated)),
            (Gitlab, "update", json!({ "oldrev": "b" }), none(), Some(Updated)),
            (Gitlab, "update", none(), none(), None),
            (Gitlab, "update", json!({ "oldrev": "b", "draft": true }), none(), Some(Draft)),
            (Gitlab, "update", none(), json!({ "draft": { "previous": true, "current": false } }), Some(Resumed)),
            (Gitlab, "reopen", none(), none(), Some(Resumed)),
            (Gitlab, "approved", none(), none(), None),
            (Gitlab, "merge", none(), none(), Some(Closed)),
        ] {
            let name = format!("{kind} {action} {fields} {changes}");
            assert_eq!(read(kind, action, fields, changes).map(|event| event.change), expected, "{name}");
        }
    }

    #[test]
    fn the_target_branch_and_skip_markers_are_read() {
        let last_commit = json!({ "id": "a".repeat(40), "message": "Add\n\n[ci-skip]" });
        for (kind, action, fields, is_marked) in [
            (Github, "opened", json!({ "base": { "ref": "stable" }, "title": "Add", "body": "[skip ci]" }), false),
            (Gitea, "opened", json!({ "base": { "ref": "stable" }, "title": "[Skip CI] Add" }), true),
            (Gitlab, "open", json!({ "target_branch": "stable", "title": "Add" }), false),
            (Gitlab, "open", json!({ "target_branch": "stable", "last_commit": last_commit }), true),
        ] {
            let event = read(kind, action, fields, json!({})).unwrap();
            assert_eq!((event.base_branch.as_str(), event.has_skip_marker), ("stable", is_marked), "{event:?}");
        }
    }

    #[test]
    fn the_ref_the_fork_and_the_time_are_read() {
        let head = |repository: Value| json!({ "head": { "sha": "a".repeat(40), "repo": repository } });
        for (kind, action, fields, is_from_fork) in [
            (Github, "opened", json!({}), false),
            (Github, "opened", head(json!({ "id": 2 })), true),
            (Gitea, "opened", head(Value::Null), true),
            (Gitlab, "open", json!({}), false),
            (Gitlab, "open", json!({ "source_project_id": 2 }), true),
        ] {
            let event = read(kind, action, fields, json!({})).unwrap();
            assert_eq!(event.is_from_fork, is_from_fork, "{event:?}");
            assert_eq!(number_in(&event.ref_name), Some("7"));
        }
        let event = read(Gitlab, "open", json!({ "updated_at": "2026-01-31 12:00:00 UTC" }), json!({})).unwrap();
        assert_eq!(event.updated_at, "2026-01-31T12:00:00Z".parse().ok());
        assert_eq!(event.ref_name, "refs/merge-requests/7/head");
    }
}
