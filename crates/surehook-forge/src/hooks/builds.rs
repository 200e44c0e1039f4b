//! Reads what a webhook means for builds: a pull request has changed, or a commit has a new status.

use serde_json::Value;
use surehook_core::model::builds::pull_request::PullRequestEvent;
use surehook_core::model::forges::ForgeKind;

use crate::dialect::fields::commit;
use crate::kinds;

/// The change of a pull request that the event `name` reports. `None` for other events, for a change that does not
/// concern builds, such as a label, and for a body without a number or a needed head.
pub fn build_change(kind: ForgeKind, name: &str, body: &Value) -> Option<PullRequestEvent> {
    let dialect = kinds::dialect_of(kind);
    if name == dialect.profile().hooks.pull_request_event { dialect.build_change(body) } else { None }
}

/// The commit on whose build the event `name` reports, in lowercase. `None` for other events.
pub fn built_commit(kind: ForgeKind, name: &str, body: &Value) -> Option<String> {
    commit(body.pointer(&kinds::dialect_of(kind).built_commit_pointer(name)?)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use surehook_core::model::builds::pull_request::PullRequestChange::{Closed, Draft, Resumed, Updated};
    use surehook_core::model::builds::pull_request::number_in;

    use super::ForgeKind::{Gitea, Github, Gitlab};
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
        kinds::dialect_of(kind).build_change(&json!({ "action": action, name: all, "changes": changes }))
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
            (Github, "edited", none(), json!({ "base": { "ref": { "from": "old" } } }), Some(Resumed)),
            (Gitea, "edited", none(), json!({ "ref": { "from": "old" } }), Some(Resumed)),
            (Gitlab, "update", none(), json!({ "target_branch": { "previous": "old" } }), Some(Resumed)),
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
