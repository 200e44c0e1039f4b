//! Reads the ref, its values and the account from the webhook of a push, a creation or a deletion.

use serde_json::Value;
use surehook_core::model::forges::RepositoryFacts;

use crate::dialect::Dialect;
use crate::dialect::hooks::PusherFields;

/// For the name of a ref or an account, and an email address.
const TEXT_BYTES_MAX: usize = 1024;
/// GitLab's `visibility_level` of a public project.
const PUBLIC_LEVEL: i64 = 20;
/// The value of a ref that does not exist.
const NULL_ID: &str = "0000000000000000000000000000000000000000";

/// A ref update. A field is `None` if the webhook lacks it.
#[derive(Debug, PartialEq, Eq)]
pub struct PushHook {
    /// The full name.
    pub ref_name: Option<String>,
    /// The ref's old value, which is not validated. Zeros for a creation.
    pub before: Option<String>,
    /// The ref's new value, which is not validated. Zeros for a deletion.
    pub after: Option<String>,
    /// The account that made it.
    pub pusher: Option<Pusher>,
    /// Only for a push to a branch.
    pub branch: Option<PushedBranch>,
}

/// An account in the forge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pusher {
    /// Its user name.
    pub name: String,
    /// The forge's id.
    pub account_id: Option<i64>,
    /// `None` if it is private.
    pub email: Option<String>,
}

/// Which branch a push has updated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushedBranch {
    /// The default branch, or any branch if the webhook names no default.
    Default,
    /// Any other.
    Other,
}

impl PushHook {
    pub(super) fn read(dialect: &dyn Dialect, name: &str, body: &Value) -> Self {
        let (ref_name, before, after) = match name {
            // Gitea sends it before the push. GitHub's names no commit.
            "create" => (full_ref(body), Some(NULL_ID), body["sha"].as_str()),
            "delete" => (full_ref(body), body["before"].as_str(), Some(NULL_ID)),
            _ => (text(&body["ref"]).map(str::to_owned), body["before"].as_str(), body["after"].as_str()),
        };
        Self {
            ref_name,
            before: before.map(str::to_owned),
            after: after.map(str::to_owned),
            pusher: pusher(dialect, body),
            branch: branch(body),
        }
    }
}

pub(super) fn repository_facts(body: &Value) -> RepositoryFacts {
    let repository = body.get("project").unwrap_or(&body["repository"]);
    // On Gitea, an organization that is not public hides its public repositories.
    let is_owner_hidden = repository["owner"]["visibility"].as_str().is_some_and(|visibility| visibility != "public");
    let is_private = repository["private"].as_bool().map(|is_private| is_private || is_owner_hidden);
    RepositoryFacts {
        is_private: is_private.or(repository["visibility_level"].as_i64().map(|level| level != PUBLIC_LEVEL)),
        is_fork: repository["fork"].as_bool(),
        has_pull_requests: repository["has_pull_requests"].as_bool(),
        description: repository.get("description").map(|value| text(value).unwrap_or_default().to_owned()),
        owner_id: repository["owner"]["id"].as_i64(),
    }
}

fn pusher(dialect: &dyn Dialect, body: &Value) -> Option<Pusher> {
    let PusherFields { login, id, email } = dialect.pusher(body);
    Some(Pusher {
        name: text(login).or(text(&body["pusher"]["name"]))?.to_owned(),
        account_id: id.as_i64(),
        // GitLab sends `[REDACTED]` for a private address.
        email: text(email).filter(|email| email.contains('@')).map(str::to_owned),
    })
}

fn branch(body: &Value) -> Option<PushedBranch> {
    // Only a creation or a deletion has this field.
    if body["ref_type"].is_string() {
        return None;
    }
    let branch = body["ref"].as_str()?.strip_prefix("refs/heads/")?;
    let default_branch = body["project"]["default_branch"].as_str().or(body["repository"]["default_branch"].as_str());
    let is_default = default_branch.is_none_or(|default| default == branch);
    Some(if is_default { PushedBranch::Default } else { PushedBranch::Other })
}

/// Forgejo sends the full name, and the other forges the short one.
fn full_ref(body: &Value) -> Option<String> {
    let name = text(&body["ref"])?;
    let prefix = match body["ref_type"].as_str()? {
        "branch" => "refs/heads/",
        "tag" => "refs/tags/",
        _ => return None,
    };
    Some(if name.starts_with(prefix) { name.to_owned() } else { format!("{prefix}{name}") })
}

fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use surehook_core::model::forges::ForgeKind::{Gitea, Github, Gitlab};

    use super::*;
    use crate::kinds;

    const MAIN: &str = "refs/heads/main";

    #[test]
    fn each_forge_names_the_account_in_its_own_fields() {
        let account = json!({ "login": "ada", "id": 7, "email": "ada@example.org" });
        let github =
            json!({ "sender": { "login": "ada", "id": 7 }, "pusher": { "name": "ada", "email": "ada@example.org" } });
        let ada =
            |email: Option<&str>| Pusher { name: "ada".into(), account_id: Some(7), email: email.map(Into::into) };
        let email = Some("ada@example.org");
        for (kind, body, expected) in [
            (Github, github, Some(ada(email))),
            (Gitea, json!({ "pusher": account }), Some(ada(email))),
            (Gitea, json!({ "sender": account }), Some(ada(email))),
            (Gitea, json!({ "pusher": { "login": "a\0" } }), None),
            (Gitea, json!({ "pusher": { "login": "a".repeat(1025) } }), None),
            (Gitlab, json!({ "user_id": 7, "user_username": "ada", "user_email": "[REDACTED]" }), Some(ada(None))),
        ] {
            assert_eq!(pusher(kinds::dialect_of(kind), &body), expected, "{body}");
        }
    }

    #[test]
    fn a_creation_and_a_deletion_are_read_like_a_push() {
        for (name, body, expected) in [
            ("push", json!({ "ref": MAIN, "before": "a", "after": "b" }), [Some(MAIN), Some("a"), Some("b")]),
            (
                "create",
                json!({ "ref": "main", "ref_type": "branch", "sha": "b" }),
                [Some(MAIN), Some(NULL_ID), Some("b")],
            ),
            ("create", json!({ "ref": "main", "ref_type": "branch" }), [Some(MAIN), Some(NULL_ID), None]),
            ("delete", json!({ "ref": "v1", "ref_type": "tag" }), [Some("refs/tags/v1"), None, Some(NULL_ID)]),
            ("push", json!({ "ref": "refs/heads/\0", "after": 7 }), [None; 3]),
        ] {
            let PushHook { ref_name, before, after, .. } = PushHook::read(kinds::dialect_of(Gitea), name, &body);
            assert_eq!([ref_name.as_deref(), before.as_deref(), after.as_deref()], expected, "{body}");
        }
    }
}
