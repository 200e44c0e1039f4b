//! The account that a push webhook names, and webhooks that go silent.

use serde_json::{Value, json};
use surehook_app::forges::recovery;
use surehook_test_app::{ForgeSite, TestListener};
use surehook_testkit::forge::Dialect;
use surehook_testkit::receiver::Receiver;

use super::new_site;
use crate::problems::{assert_cleared, assert_reported};

const APP: &str = "acme/app";
const LIB: &str = "acme/lib";

/// A connection whose server has been listening since before the last poll.
struct HookSite {
    site: ForgeSite,
    dialect: Dialect,
    _listener: TestListener,
}

impl HookSite {
    async fn new(dialect: Dialect) -> Self {
        Self::with_repositories(dialect, &[APP]).await
    }

    async fn with_repositories(dialect: Dialect, names: &[&str]) -> Self {
        let site = new_site(dialect).await;
        for name in names {
            site.create(name, &[]);
        }
        let added = site.connect(json!({})).await;
        let listener = site.test.listen().await;
        site.set_hook(&listener, &added);
        recovery::listen(&site.test.app, true).await.unwrap();
        site.test.run_scheduled_polls().await;
        Self { site, dialect, _listener: listener }
    }

    /// Sends the webhook for a push by the account `ada`, whose id is 7.
    async fn report(&self, repository: &str, branch: &str, commit: &str) {
        let account = json!({ "id": 7, "login": "ada", "name": "ada", "email": "ada@example.org" });
        let mut body = json!({ "ref": format!("refs/heads/{branch}"), "after": commit });
        let event = if self.dialect == Dialect::Gitlab {
            body["project"] = self.site.mock.repository_json(repository);
            body["user_id"] = 7.into();
            body["user_username"] = "ada".into();
            body["user_email"] = "ada@example.org".into();
            "Push Hook"
        } else {
            body["repository"] = self.site.mock.repository_json(repository);
            body["pusher"] = account.clone();
            body["sender"] = account;
            "push"
        };
        assert_eq!(self.site.mock.send_hook(event, body.to_string()).await.status, 202);
    }

    async fn push_with_hook(&self, repository: &str, branch: &str) {
        self.report(repository, branch, &self.site.mock.commit(repository, branch)).await;
        self.site.test.run_triggered_polls().await;
    }

    async fn push_without_hook(&self, repository: &str, branch: &str, times: usize) {
        for _ in 0..times {
            self.site.mock.commit(repository, branch);
            self.poll().await;
        }
    }

    async fn poll(&self) {
        recovery::listen(&self.site.test.app, false).await.unwrap();
        self.site.test.run_scheduled_polls().await;
    }

    /// The silent repositories, once no webhook can be in flight.
    async fn silent(&self) -> Value {
        let earlier = "UPDATE forge_unreported_changes SET found_at = found_at - interval '2 minutes';
                       UPDATE forges SET last_hook_at = last_hook_at - interval '2 minutes'";
        self.site.test.execute(earlier).await;
        self.site.show().await["silent"].clone()
    }

    /// The pushers of the events so far.
    async fn pushers(&self) -> Vec<String> {
        let sql = "SELECT coalesce(convert_from(payload, 'UTF8')::jsonb #>> '{pusher,name}', '-') FROM outbox_events
                    WHERE event_type = 'RepositoryPushed' ORDER BY created_at, position_in_call";
        self.site.test.sql.query(sql, &[]).await.unwrap().iter().map(|row| row.get(0)).collect()
    }
}

#[tokio::test]
async fn the_account_of_a_push_webhook_is_the_pusher_in_every_format() {
    let hooks = HookSite::new(Dialect::Gitlab).await;
    let test = &hooks.site.test;
    let _worker = test.start_worker();
    let receiver = Receiver::accepting().await;
    let formats = [
        ("native", ["/pusher/name", "/pusher_id", "/pusher/email"]),
        ("github", ["/sender/login", "/sender/id", "/pusher/email"]),
        ("gitea", ["/pusher/login", "/sender/id", "/pusher/email"]),
        ("gitlab", ["/user_username", "/user_id", "/user_email"]),
    ];
    for (format, _) in formats {
        let options = json!({ "repository": APP, "format": format });
        test.add_endpoint(format, &receiver.url(&format!("/{format}")), options).await;
    }
    hooks.push_with_hook(APP, "main").await;
    let requests = receiver.wait_for(formats.len()).await;
    for (format, fields) in formats {
        let request = requests.iter().find(|request| request.path[1..] == *format).unwrap();
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let account = json!(fields.map(|field| body.pointer(field)));
        assert_eq!(account, json!(["ada", 7, "ada@example.org"]), "{format}");
    }
}

#[tokio::test]
async fn an_account_is_never_taken_for_another_update() {
    let hooks = HookSite::new(Dialect::Gitea).await;
    let ForgeSite { test, mock, .. } = &hooks.site;
    let reported = mock.commit(APP, "main");
    hooks.report(APP, "main", &reported).await;
    mock.git(APP, ["branch", "other", "main"]);
    hooks.poll().await;
    let mut pushers = hooks.pushers().await;
    pushers.sort();
    assert_eq!(pushers, ["-", "ada"], "another ref at that commit");

    // The poll wins, and others later move the branch back to both commits.
    let late = mock.commit(APP, "main");
    hooks.poll().await;
    hooks.report(APP, "main", &late).await;
    for commit in [&reported, &late] {
        mock.git(APP, ["update-ref", "refs/heads/main", commit]);
        hooks.poll().await;
    }
    assert_eq!(test.count("SELECT count(*) FROM forge_reports WHERE is_pending").await, 0);
    hooks.report(APP, "main", &mock.commit(APP, "main")).await;
    hooks.push_without_hook(APP, "main", 1).await;
    assert_eq!(hooks.pushers().await[2..], ["-"; 4]);
}

#[tokio::test]
async fn a_silent_webhook_has_one_alert_until_it_returns_or_is_given_up() {
    let hooks = HookSite::with_repositories(Dialect::Gitea, &[APP, LIB]).await;
    let test = &hooks.site.test;
    hooks.push_with_hook(APP, "main").await;
    hooks.push_without_hook(APP, "main", 2).await;
    assert_eq!(hooks.silent().await, json!([]));
    hooks.push_without_hook(LIB, "main", 1).await;
    assert_eq!(hooks.site.show().await["status"], "healthy", "its webhook may be in flight");
    assert_eq!(hooks.silent().await, json!([APP, LIB]));
    assert_eq!(hooks.site.show().await["status"], "hooks_silent");
    let alert = assert_reported(test, "forge_hooks_rejected").await.to_string();
    assert!(alert.contains("has not reported the latest changes in acme/app, acme/lib"), "{alert}");
    hooks.site.mock.send_hook("ping", "{}").await;
    assert_cleared(test, "forge_hooks_rejected").await;

    hooks.push_without_hook(APP, "main", 3).await;
    assert_eq!(hooks.silent().await, json!([APP]));
    hooks.site.update(json!({ "rotate_hook_secret": true })).await;
    hooks.push_without_hook(APP, "main", 3).await;
    assert_eq!(hooks.silent().await, json!([]));
}

#[tokio::test]
async fn one_project_on_gitlab_can_be_silent_while_others_report() {
    let hooks = HookSite::with_repositories(Dialect::Gitlab, &[APP, LIB]).await;
    hooks.push_with_hook(APP, "main").await;
    for _ in 0..3 {
        hooks.push_without_hook(APP, "main", 1).await;
        hooks.push_with_hook(LIB, "main").await;
    }
    assert_eq!(hooks.silent().await, json!([APP]));
    hooks.push_with_hook(APP, "main").await;
    assert_eq!(hooks.silent().await, json!([]));
}

#[tokio::test]
async fn changes_that_need_no_webhook_are_no_evidence() {
    let hooks = HookSite::new(Dialect::Github).await;
    let ForgeSite { test, mock, .. } = &hooks.site;
    let evidence = async || test.count("SELECT count(*) FROM forge_unreported_changes").await;
    hooks.push_without_hook(APP, "main", 1).await;
    assert_eq!(evidence().await, 0, "the connection has never had a webhook");
    hooks.push_with_hook(APP, "main").await;
    hooks.push_without_hook(APP, "topic", 1).await;
    assert_eq!(evidence().await, 0, "the webhook may have a branch filter");

    hooks.push_with_hook(APP, "topic").await;
    for (case, commands) in [
        ("a tag", &["tag v1 main"][..]),
        ("a rename", &["branch -m topic renamed"]),
        ("many branches", &["branch a main", "branch b main", "branch c main", "branch d main"]),
    ] {
        for command in commands {
            mock.git(APP, command.split(' '));
        }
        hooks.poll().await;
        assert_eq!(evidence().await, 0, "{case}");
    }
    hooks.site.create("acme/new", &[]);
    hooks.poll().await;
    assert_eq!(evidence().await, 0, "a first fetch");
    mock.commit(APP, "main");
    recovery::listen(&test.app, true).await.unwrap();
    hooks.poll().await;
    assert_eq!(evidence().await, 0, "a restart");

    hooks.push_without_hook(APP, "renamed", 1).await;
    assert_eq!(evidence().await, 1);
}
