//! Reads the account and the topic from a forge's webhook for a ref update. Pure.

use serde::Deserialize;
use serde_json::Value;
use surehook_core::model::forge::ForgeKind;
use surehook_store::forges::pushers::{ForgePusher, PushedRef};
use surehook_store::forges::silence::HookTopic;

/// For the name of a ref or an account, and an email address.
const TEXT_BYTES_MAX: usize = 1024;

/// The fields of a push, a creation or a deletion.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PushHook {
    r#ref: Value,
    ref_type: Value,
    before: Value,
    after: Value,
    sha: Value,
    sender: Value,
    pusher: Value,
    user_id: Value,
    user_username: Value,
    user_email: Value,
    repository: Value,
    project: Value,
}

impl PushHook {
    /// The update that the event `name` reports, and its account.
    pub(super) fn pusher(&self, kind: ForgeKind, name: &str) -> Option<(PushedRef, ForgePusher)> {
        let pushed = match name {
            // Gitea sends it before the push. GitHub's names no commit.
            "create" => PushedRef::parse(&self.full_ref()?, self.sha.as_str()?)?,
            "delete" => PushedRef::deletion(&self.full_ref()?),
            _ => PushedRef::parse(text(&self.r#ref)?, self.after.as_str()?)?,
        };
        let account = if self.pusher["login"].is_string() { &self.pusher } else { &self.sender };
        let (login, id, email) = match kind {
            ForgeKind::Github => (&account["login"], &account["id"], &self.pusher["email"]),
            ForgeKind::Gitea => (&account["login"], &account["id"], &account["email"]),
            ForgeKind::Gitlab => (&self.user_username, &self.user_id, &self.user_email),
        };
        let pusher = ForgePusher {
            name: text(login).or(text(&self.pusher["name"]))?.to_owned(),
            account_id: id.as_i64(),
            // GitLab sends `[REDACTED]` for a private address.
            email: text(email).filter(|email| email.contains('@')).map(str::to_owned),
        };
        Some((pushed, pusher))
    }

    /// The ref before the update that the event `name` reports.
    pub(super) fn before(&self, name: &str) -> Option<PushedRef> {
        match name {
            "create" => Some(PushedRef::deletion(&self.full_ref()?)),
            _ => PushedRef::parse(text(&self.r#ref)?, self.before.as_str()?),
        }
    }

    /// The changes that a webhook which has sent this event can be expected to report.
    pub(super) fn topics(&self) -> &'static [HookTopic] {
        let default_branch = self.project["default_branch"].as_str().or(self.repository["default_branch"].as_str());
        // Only a push has the full name.
        match self.r#ref.as_str().and_then(|name| name.strip_prefix("refs/heads/")) {
            None => &[],
            Some(branch) if default_branch.is_none_or(|default| default == branch) => &[HookTopic::DefaultBranch],
            Some(_) => &[HookTopic::DefaultBranch, HookTopic::OtherBranch],
        }
    }

    fn full_ref(&self) -> Option<String> {
        let name = text(&self.r#ref)?;
        match self.ref_type.as_str()? {
            "branch" => Some(format!("refs/heads/{name}")),
            "tag" => Some(format!("refs/tags/{name}")),
            _ => None,
        }
    }
}

fn text(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_forge_names_the_account_in_its_own_fields() {
        use ForgeKind::{Gitea, Github, Gitlab};
        let commit = "a".repeat(40);
        let main = "refs/heads/main";
        let account = json!({ "login": "ada", "id": 7, "email": "ada@example.org" });
        let github = json!({
            "ref": main, "after": commit, "sender": { "login": "ada", "id": 7 },
            "pusher": { "name": "ada", "email": "ada@example.org" },
        });
        let gitlab =
            json!({ "ref": main, "after": commit, "user_id": 7, "user_username": "ada", "user_email": "[REDACTED]" });
        let short = json!({ "ref": "main", "ref_type": "branch", "sha": commit, "sender": account });
        let ada = |pushed: &PushedRef, email: Option<&str>| {
            Some((
                pushed.clone(),
                ForgePusher { name: "ada".into(), account_id: Some(7), email: email.map(Into::into) },
            ))
        };
        let pushed = PushedRef::parse(main, &commit).unwrap();
        let deleted = PushedRef::deletion(main);
        let email = Some("ada@example.org");
        for (kind, name, body, expected) in [
            (Github, "push", github, ada(&pushed, email)),
            (Github, "create", json!({ "ref": "main", "ref_type": "branch", "sender": account }), None),
            (Gitea, "push", json!({ "ref": main, "after": commit, "pusher": account }), ada(&pushed, email)),
            (Gitea, "push", json!({ "ref": main, "after": "0".repeat(40), "pusher": account }), ada(&deleted, email)),
            (Gitea, "create", short.clone(), ada(&pushed, email)),
            (Gitea, "delete", short, ada(&deleted, email)),
            (Gitea, "push", json!({ "ref": main, "after": "main", "pusher": account }), None),
            (Gitea, "push", json!({ "ref": main, "after": commit, "pusher": { "login": "a\0" } }), None),
            (Gitea, "push", json!({ "ref": main, "after": commit, "pusher": { "login": "a".repeat(1025) } }), None),
            (Gitlab, "push", gitlab, ada(&pushed, None)),
        ] {
            assert_eq!(PushHook::deserialize(&body).unwrap().pusher(kind, name), expected, "{body}");
        }
    }
}
