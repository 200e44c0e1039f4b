//! The webhooks that each forge sends for a ref update by the account `ada`, whose id is 7.

use serde_json::{Value, json};

use super::{Dialect, MockForge};

/// The value of a ref that does not exist.
pub const NULL_ID: &str = "0000000000000000000000000000000000000000";

impl MockForge {
    /// The event header and the body of each webhook for an update, in the forge's order. It sends none of them.
    /// The values are commits or [`NULL_ID`], and a push lists only its newest commit.
    pub fn push_hooks(&self, full_name: &str, ref_name: &str, before: &str, after: &str) -> Vec<(&'static str, Value)> {
        let dialect = self.state.lock().dialect;
        let repository = self.repository_json(full_name);
        let is_tag = ref_name.starts_with("refs/tags/");
        // Gitea reports a moved tag as created.
        let before = if dialect == Dialect::Gitea && is_tag && after != NULL_ID { NULL_ID } else { before };
        let head = (after != NULL_ID).then(|| self.commit_json(full_name, after));
        let commits = Vec::from_iter(head.iter().filter(|_| !is_tag));
        let mut push = json!({ "ref": ref_name, "before": before, "after": after, "commits": commits });
        if dialect == Dialect::Gitlab {
            return vec![gitlab_push(push, &repository, is_tag)];
        }
        let account = json!({ "id": 7, "login": "ada", "email": "ada@example.org" });
        let mut change = json!({
            "ref": ref_name.splitn(3, '/').last(), "ref_type": if is_tag { "tag" } else { "branch" },
            "repository": repository, "sender": account,
        });
        push["head_commit"] = json!(head);
        push["repository"] = repository;
        push["sender"] = account.clone();
        if dialect == Dialect::Github {
            push["pusher"] = json!({ "name": "ada", "email": "ada@example.org" });
            push["created"] = json!(before == NULL_ID);
            push["deleted"] = json!(after == NULL_ID);
        } else {
            push["pusher"] = account;
        }
        match (dialect, before, after) {
            (Dialect::Gitea, _, NULL_ID) if !is_tag => vec![("delete", change)],
            (_, _, NULL_ID) => vec![("push", push), ("delete", change)],
            (Dialect::Gitea, NULL_ID, _) => {
                change["sha"] = json!(after);
                if is_tag { vec![("push", push), ("create", change)] } else { vec![("create", change), ("push", push)] }
            }
            (_, NULL_ID, _) => vec![("push", push), ("create", change)],
            _ => vec![("push", push)],
        }
    }

    fn commit_json(&self, full_name: &str, id: &str) -> Value {
        json!({
            "id": id, "message": self.git(full_name, ["log", "-1", "--format=%B", id]),
            "url": format!("{}/{full_name}/commit/{id}", self.url()),
            "author": { "name": "Ada Example", "email": "ada@example.org" },
            "added": [], "modified": [], "removed": [],
        })
    }
}

/// A webhook describes the project with other fields than the API, and without its creation time.
fn gitlab_push(mut push: Value, listed: &Value, is_tag: bool) -> (&'static str, Value) {
    let (header, kind) = if is_tag { ("Tag Push Hook", "tag_push") } else { ("Push Hook", "push") };
    let http_url = &listed["http_url_to_repo"];
    let ssh_url = &listed["ssh_url_to_repo"];
    let repository = json!({
        "name": listed["name"], "homepage": listed["web_url"], "url": ssh_url,
        "git_http_url": http_url, "git_ssh_url": ssh_url,
        "visibility_level": if listed["visibility"] == "public" { 20 } else { 0 },
    });
    let mut project = repository.clone();
    for field in ["id", "path_with_namespace", "web_url", "default_branch"] {
        project[field] = listed[field].clone();
    }
    project["http_url"] = http_url.clone();
    project["ssh_url"] = ssh_url.clone();
    push["object_kind"] = json!(kind);
    push["event_name"] = json!(kind);
    push["checkout_sha"] = json!(push["after"].as_str().filter(|after| *after != NULL_ID));
    push["user_id"] = json!(7);
    push["user_username"] = json!("ada");
    push["user_email"] = json!("ada@example.org");
    push["project_id"] = listed["id"].clone();
    push["project"] = project;
    push["repository"] = repository;
    (header, push)
}
