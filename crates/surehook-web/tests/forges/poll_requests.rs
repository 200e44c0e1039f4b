//! The requests of a poll, and when a webhook saves the one for the repository's identity.

use jiff::SignedDuration;
use serde_json::json;
use surehook_test_app::{ForgeSite, TestListener};
use surehook_testkit::forge::Dialect;

use super::new_site;

const APP: &str = "acme/app";
const NULL_ID: &str = "0000000000000000000000000000000000000000";

/// A connection with a hook, and a repository whose `main` is at `first`.
struct Hooked {
    site: ForgeSite,
    dialect: Dialect,
    first: String,
    _listener: TestListener,
}

#[derive(Debug, PartialEq, Eq)]
struct Requests {
    git: usize,
    api: usize,
}

impl Hooked {
    async fn new(dialect: Dialect) -> Self {
        let site = new_site(dialect).await;
        site.mock.create(APP);
        let first = site.mock.commit(APP, "main");
        let added = site.connect(json!({})).await;
        let listener = site.test.listen().await;
        site.set_hook(&listener, &added);
        Self { site, dialect, first, _listener: listener }
    }

    async fn report(&self, repository: &str, branch: &str, before: &str, after: &str) {
        let repository = self.site.mock.repository_json(repository);
        let mut body = json!({ "ref": format!("refs/heads/{branch}"), "before": before, "after": after });
        let event = if self.dialect == Dialect::Gitlab {
            body["project"] = repository;
            // Only the API has this field.
            body["project"].as_object_mut().unwrap().remove("created_at").unwrap();
            body["user_username"] = "ada".into();
            "Push Hook"
        } else {
            body["repository"] = repository;
            body["pusher"] = json!({ "login": "ada" });
            "push"
        };
        assert_eq!(self.site.mock.send_hook(event, body.to_string()).await.status, 202);
    }

    async fn poll(&self) -> Requests {
        let before = self.site.mock.counts();
        self.site.fetch(APP).await;
        let after = self.site.mock.counts();
        Requests { git: after.git - before.git, api: after.api - before.api }
    }

    /// Puts a copy of the repository in its place, and moves the original to `acme/old`.
    fn replace(&self) {
        self.site.mock.rename(APP, "acme/old");
        self.site.mock.fork("acme/old", APP);
    }

    async fn assert_poll_is_refused(&self) {
        let error = self.site.test.fetch_remote(APP).await.unwrap_err().to_string();
        assert!(error.contains("renamed or replaced"), "{error}");
        self.site.assert_no_events().await;
    }
}

#[tokio::test]
async fn a_reported_push_needs_one_fetch_and_no_api_request() {
    // GitLab's webhooks have no creation time, so they do not identify a repository.
    for (dialect, branch, api) in
        [(Dialect::Github, "main", 0), (Dialect::Gitea, "größe", 0), (Dialect::Gitlab, "main", 2)]
    {
        let hooked = Hooked::new(dialect).await;
        let (before, change) = if branch == "main" { (hooked.first.as_str(), "updated") } else { (NULL_ID, "created") };
        hooked.site.mock.git(APP, ["update-ref", &format!("refs/heads/{branch}"), "main"]);
        hooked.report(APP, branch, before, &hooked.site.mock.commit(APP, branch)).await;
        assert_eq!(hooked.poll().await, Requests { git: 3, api }, "{dialect:?} {branch}");
        assert_eq!(hooked.site.events().await, [format!("{APP} {change} {branch}")]);
    }
}

#[tokio::test]
async fn any_change_that_no_webhook_has_reported_needs_the_api() {
    let hooked = Hooked::new(Dialect::Gitea).await;
    let site = &hooked.site;

    // The event has the ref's real value, and not the webhook's.
    let second = site.mock.commit(APP, "main");
    hooked.report(APP, "main", &hooked.first, &"a".repeat(40)).await;
    assert_eq!(hooked.poll().await, Requests { git: 5, api: 1 }, "the reported commit is requested too");
    assert_eq!(site.events().await, ["acme/app updated main"]);
    let captured = format!("SELECT count(*) FROM repository_refs WHERE value = decode('{second}', 'hex')");
    assert_eq!(site.test.count(&captured).await, 1);

    hooked.report(APP, "main", &second, &site.mock.commit(APP, "main")).await;
    let topic = site.mock.commit(APP, "topic");
    assert_eq!(hooked.poll().await.api, 1, "one of two updates was reported");
    assert_eq!(site.events().await, ["acme/app created topic", "acme/app updated main"]);

    site.mock.git(APP, ["update-ref", "-d", "refs/heads/topic"]);
    hooked.report(APP, "topic", &topic, NULL_ID).await;
    assert_eq!(hooked.poll().await, Requests { git: 2, api: 1 }, "a deletion");
    assert_eq!(site.events().await, ["acme/app deleted topic"]);

    site.mock.git(APP, ["update-ref", "refs/heads/topic", &topic]);
    hooked.report(APP, "topic", NULL_ID, &topic).await;
    assert_eq!(hooked.poll().await.api, 1, "the webhook could be a replay of the first creation");
    assert_eq!(site.events().await, ["acme/app created topic"]);
}

#[tokio::test]
async fn the_objects_of_a_replacement_are_not_downloaded() {
    let hooked = Hooked::new(Dialect::Gitea).await;
    hooked.replace();
    hooked.site.mock.commit(APP, "main");
    let before = hooked.site.mock.counts().git;
    hooked.assert_poll_is_refused().await;
    assert_eq!(hooked.site.mock.counts().git, before);
}

#[tokio::test]
async fn a_replayed_webhook_does_not_identify_a_replacement() {
    let hooked = Hooked::new(Dialect::Gitea).await;
    let site = &hooked.site;
    let second = site.mock.commit(APP, "main");
    site.push(APP).await;
    assert_eq!(site.events().await, ["acme/app updated main"]);
    hooked.report(APP, "main", &hooked.first, &second).await;
    hooked.replace();
    site.mock.git(APP, ["update-ref", "refs/heads/main", &second]);
    hooked.assert_poll_is_refused().await;
}

#[tokio::test]
async fn a_webhook_with_another_name_does_not_identify_a_replacement() {
    let hooked = Hooked::new(Dialect::Github).await;
    let second = hooked.site.mock.commit(APP, "main");
    hooked.replace();
    hooked.report("acme/old", "main", &hooked.first, &second).await;
    hooked.assert_poll_is_refused().await;
}

#[tokio::test]
async fn a_webhook_with_a_reused_id_does_not_identify_a_replacement() {
    let hooked = Hooked::new(Dialect::Gitea).await;
    let mock = &hooked.site.mock;
    mock.update(APP, |repository| repository.created_at += SignedDuration::from_mins(10));
    hooked.report(APP, "main", &hooked.first, &mock.commit(APP, "main")).await;
    hooked.assert_poll_is_refused().await;
}
