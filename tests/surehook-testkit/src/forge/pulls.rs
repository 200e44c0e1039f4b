//! The mock's pull requests, and their JSON in each dialect. It has only the fields that surehook or a test reads.

use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::Dialect::{Gitea, Github, Gitlab};
use super::{Delivery, Dialect, MockForge, Repository, State, bodies};

/// A pull request of the mock.
#[derive(Clone, Debug)]
pub struct PullRequest {
    /// Its number in its repository.
    pub number: usize,
    /// The id of its head commit.
    pub head: String,
    /// False if it is closed.
    pub is_open: bool,
    /// Whether it is marked as a draft.
    pub is_draft: bool,
    /// Whether it cannot be merged. Only GitHub shows it.
    pub has_conflict: bool,
    /// Whether GitHub has yet to try the merge.
    pub is_merge_untried: bool,
    /// The id of the repository that has its branch.
    pub source_id: i64,
    /// Its branch. If that is set, GitHub and Gitea show it, with the default branch as the base.
    pub branch: Option<String>,
    /// Another base than the default branch.
    pub base_branch: Option<String>,
    /// Whether it is in a stack for the default branch. Only GitHub has those.
    pub is_stacked: bool,
    pub(super) created_at: Timestamp,
    pub(super) updated_at: Timestamp,
}

impl MockForge {
    /// Opens a pull request, dated `age` ago, and returns its number. It sends no hook.
    pub fn open_pull(&self, full_name: &str, head: &str, age: SignedDuration) -> usize {
        let mut state = self.state.lock();
        let created_at = state.now() - age;
        let repository = state.named(full_name);
        let number = repository.pulls.len() + 1;
        let head = head.to_owned();
        let source_id = repository.id;
        repository.pulls.push(PullRequest {
            number,
            head,
            is_open: true,
            is_draft: false,
            has_conflict: false,
            is_merge_untried: false,
            source_id,
            branch: None,
            base_branch: None,
            is_stacked: false,
            created_at,
            updated_at: created_at,
        });
        number
    }

    /// Changes a pull request, dated `age` ago. A change that does nothing is like a comment.
    pub fn update_pull(
        &self,
        full_name: &str,
        number: usize,
        age: SignedDuration,
        change: impl FnOnce(&mut PullRequest),
    ) {
        let mut state = self.state.lock();
        let updated_at = state.now() - age;
        let pull = &mut state.named(full_name).pulls[number - 1];
        pull.updated_at = updated_at;
        change(pull);
    }

    /// Gives a pull request a new head, `age` ago.
    ///
    /// GitLab leaves `updated_at` as it is if that is less than a minute old. Source: `throttled_touch.rb` and
    /// `merge_request.rb` in gitlabhq; apache/devlake#8959.
    pub fn push_to_pull(&self, full_name: &str, number: usize, head: &str, age: SignedDuration) {
        let mut state = self.state.lock();
        let pushed_at = state.now() - age;
        let is_throttled = state.dialect == Gitlab;
        let pull = &mut state.named(full_name).pulls[number - 1];
        pull.head = head.to_owned();
        if !is_throttled || pushed_at.duration_since(pull.updated_at) > SignedDuration::from_mins(1) {
            pull.updated_at = pushed_at;
        }
    }

    /// While it is stalled, the organization's search shows the pull requests as they were before.
    ///
    /// GitHub's search index can be hours behind. Source: cli/cli#7764.
    pub fn set_search_stalled(&self, is_stalled: bool) {
        let mut state = self.state.lock();
        let index = state.repositories.iter().map(|repository| (repository.id, repository.pulls.clone())).collect();
        state.stalled_search = is_stalled.then_some(index);
    }

    /// The body of a hook with the current state of a pull request. `action` has GitHub's spelling.
    pub fn pull_hook_body(&self, full_name: &str, number: usize, action: &str) -> String {
        let mut state = self.state.lock();
        let repository = state.named(full_name).clone();
        let mut pull = details(&state, &repository, &repository.pulls[number - 1]);
        let repository = bodies::repository(&state, &repository);
        let changes = changes(state.dialect, action);
        let action = match (state.dialect, action) {
            (Gitea, "converted_to_draft" | "ready_for_review") => "edited",
            (Gitea, "synchronize") => "synchronized",
            (Gitlab, "synchronize") => {
                pull["oldrev"] = "0".repeat(40).into();
                "update"
            }
            (Gitlab, "opened") => "open",
            (Gitlab, "reopened") => "reopen",
            (Gitlab, "closed") => "close",
            (Gitlab, _) => "update",
            _ => action,
        };
        let mut body = if state.dialect == Gitlab {
            pull["action"] = action.into();
            pull["last_commit"] = json!({ "id": pull.as_object_mut().and_then(|fields| fields.remove("sha")) });
            json!({ "object_kind": "merge_request", "project": repository, "object_attributes": pull })
        } else {
            json!({ "action": action, "number": number, "pull_request": pull, "repository": repository })
        };
        if let Some(changes) = changes {
            body["changes"] = changes;
        }
        body.to_string()
    }

    /// Sends the result of [`Self::pull_hook_body`].
    pub async fn send_pull_hook(&self, body: &str) -> Delivery {
        let is_gitlab = self.state.lock().dialect == Gitlab;
        self.send_hook(if is_gitlab { "Merge Request Hook" } else { "pull_request" }, body).await
    }
}

pub(super) fn details(state: &State, repository: &Repository, pull: &PullRequest) -> Value {
    let mut body = summary(state, pull);
    if state.dialect == Gitlab {
        body["sha"] = pull.head.as_str().into();
        body["project_id"] = repository.id.into();
        body["target_project_id"] = repository.id.into();
        body["source_project_id"] = pull.source_id.into();
        body["has_conflicts"] = pull.has_conflict.into();
        body["author"] = json!({ "id": 1, "username": "ada", "name": "Ada" });
    } else {
        body["head"] = json!({ "sha": pull.head });
        body["base"] = json!({ "repo": bodies::repository(state, repository) });
        body["user"] = json!({ "id": 1, "login": "ada" });
        if state.dialect == Dialect::Github && (pull.has_conflict || pull.is_merge_untried) {
            body["mergeable_state"] = if pull.is_merge_untried { "unknown" } else { "dirty" }.into();
        }
        if state.dialect == Dialect::Gitea && pull.has_conflict {
            body["mergeable"] = false.into();
        }
        if let Some(branch) = &pull.branch {
            body["head"]["ref"] = branch.as_str().into();
            body["head"]["repo"] = json!({ "id": pull.source_id });
            body["base"]["ref"] = pull.base_branch.as_ref().unwrap_or(&repository.default_branch).as_str().into();
        }
        // Source: the reference of the REST API in github/gh-stack.
        if pull.is_stacked {
            body["stack"] = json!({ "size": 2, "position": 2, "base": { "ref": repository.default_branch } });
        }
    }
    body
}

/// The pull requests of a repository that the organization's search knows.
pub(super) fn indexed<'a>(state: &'a State, repository: &'a Repository) -> &'a [PullRequest] {
    match &state.stalled_search {
        Some(index) => index.get(&repository.id).map_or(&[], Vec::as_slice),
        None => &repository.pulls,
    }
}

/// An item in the list of a whole organization.
pub(super) fn search_result(state: &State, repository: &Repository, pull: &PullRequest) -> Value {
    let mut body = summary(state, pull);
    match state.dialect {
        Github => body["repository_url"] = format!("{}/api/v3/repos/{}", state.url, repository.full_name).into(),
        Gitea => body["repository"] = json!({ "id": repository.id, "full_name": repository.full_name }),
        Gitlab => return details(state, repository, pull),
    }
    body
}

/// On Gitea and GitLab, the draft mark is part of the title.
fn title(dialect: Dialect, is_draft: bool) -> &'static str {
    match dialect {
        Gitea if is_draft => "WIP: Add a feature",
        Gitlab if is_draft => "Draft: Add a feature",
        _ => "Add a feature",
    }
}

/// The field `changes` of a hook. Atlantis (`event_parser.go`) and Jenkins' GitLab plugin (`isChangedToNotDraft`)
/// recognize the end of a draft only by its `title`.
fn changes(dialect: Dialect, action: &str) -> Option<Value> {
    let is_draft = match action {
        "converted_to_draft" => true,
        "ready_for_review" => false,
        _ => return None,
    };
    let (previous, current) = (title(dialect, !is_draft), title(dialect, is_draft));
    match dialect {
        Github => None,
        Gitea => Some(json!({ "title": { "from": previous } })),
        Gitlab => Some(json!({
            "title": { "previous": previous, "current": current },
            "draft": { "previous": !is_draft, "current": is_draft },
        })),
    }
}

fn summary(state: &State, pull: &PullRequest) -> Value {
    let (number, open) = if state.dialect == Gitlab { ("iid", "opened") } else { ("number", "open") };
    json!({
        number: pull.number,
        "state": if pull.is_open { open } else { "closed" },
        "title": title(state.dialect, pull.is_draft),
        "draft": pull.is_draft,
        "created_at": pull.created_at.to_string(),
        "updated_at": pull.updated_at.to_string(),
    })
}
