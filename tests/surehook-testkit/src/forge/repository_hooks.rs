//! The hooks about a repository in each dialect. They have only the fields that surehook reads.

use serde_json::json;

use super::Dialect::{Gitea, Github, Gitlab};
use super::{Delivery, MockForge};

impl MockForge {
    /// Sends the hook of a push by `ada`, whose id is 1 and whose address is `ada@example.com`. It changes no ref.
    pub async fn send_push_hook(&self, full_name: &str, ref_name: &str, before: &str, after: &str) -> Delivery {
        let (login, email) = ("ada", "ada@example.com");
        let repository = self.repository_json(full_name);
        let dialect = self.state.lock().dialect;
        let (event, mut body) = match dialect {
            Github => {
                let pusher = json!({ "name": login, "email": email });
                ("push", json!({ "repository": repository, "pusher": pusher, "sender": { "login": login, "id": 1 } }))
            }
            Gitea => {
                let account = json!({ "login": login, "id": 1, "email": email });
                ("push", json!({ "repository": repository, "pusher": account, "sender": account }))
            }
            Gitlab => (
                if ref_name.starts_with("refs/tags/") { "Tag Push Hook" } else { "Push Hook" },
                json!({ "project": repository, "user_username": login, "user_id": 1, "user_email": email }),
            ),
        };
        body["ref"] = ref_name.into();
        body["before"] = before.into();
        body["after"] = after.into();
        self.send_hook(event, body.to_string()).await
    }

    /// Sends the hook that reports the deletion of a repository. The repository remains.
    pub async fn send_deletion_hook(&self, full_name: &str) -> Delivery {
        let repository = self.repository_json(full_name);
        let dialect = self.state.lock().dialect;
        let (event, body) = match dialect {
            Github | Gitea => ("repository", json!({ "action": "deleted", "repository": repository })),
            Gitlab => ("Project Hook", json!({ "event_name": "project_destroy", "project_id": repository["id"] })),
        };
        self.send_hook(event, body.to_string()).await
    }
}
