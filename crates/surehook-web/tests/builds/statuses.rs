//! The GitHub-compatible commit status API, and its tokens.

use axum::body::Body;
use axum::http::Request;
use serde_json::{Value, json};
use surehook_app::access::tokens;
use surehook_app::installation::backup::{self, BackupRequest, Restore};
use surehook_app::repositories::lifecycle;
use surehook_runtime::Database;
use surehook_test_app::{TestApp, TestResponse};
use surehook_testkit::postgres;
use surehook_testkit::receiver::Receiver;

use crate::support::test_app;

const SHA: &str = "0123456789abcdef0123456789abcdef01234567";

/// A CI server's client of the status API.
pub(crate) struct StatusClient<'a> {
    test: &'a TestApp,
    authorization: String,
}

impl<'a> StatusClient<'a> {
    /// Creates a token with these grants.
    pub(crate) async fn new(test: &'a TestApp, grants: Value) -> Self {
        Self { test, authorization: format!("Bearer {}", test.token(grants).await) }
    }

    /// Reports a status, and returns the response's status code.
    pub(crate) async fn report(&self, repository: &str, sha: &str, state: &str, context: &str) -> u16 {
        let status = json!({ "state": state, "context": context });
        self.post(&format!("{repository}/statuses/{sha}"), &status).await.status
    }

    async fn post(&self, path: &str, body: &Value) -> TestResponse {
        self.call(&format!("/api/v3/repos/{path}"), Some(&body.to_string())).await
    }

    async fn get(&self, path: &str) -> TestResponse {
        self.call(&format!("/api/v3/repos/{path}"), None).await
    }

    /// Sends a GET, or a POST of `body` under curl's form content type.
    async fn call(&self, path: &str, body: Option<&str>) -> TestResponse {
        let mut request = Request::builder().uri(path).header("host", "127.0.0.1");
        if !self.authorization.is_empty() {
            request = request.header("authorization", &self.authorization);
        }
        if body.is_some() {
            request = request.method("POST").header("content-type", "application/x-www-form-urlencoded");
        }
        self.test.send(request.body(Body::from(body.unwrap_or_default().to_owned())).unwrap()).await
    }
}

fn link(response: &TestResponse) -> &str {
    response.headers.get("link").map_or("", |link| link.to_str().unwrap())
}

#[tokio::test]
async fn statuses_are_created_listed_combined_and_backed_up() {
    let test = test_app().await;
    test.create_repository("team/app").await;
    let checkout = test.checkout("team/app").await;
    let sha = checkout.commit("a", "1").await;
    checkout.ok(["tag", "-a", "v1", "-m", "v1"]).await;
    checkout.ok(["push", "origin", "HEAD:refs/heads/topic/status", "v1"]).await;
    test.capture().await;
    let mut ci = StatusClient::new(&test, json!({ "status": ["team/*"], "note": "jenkins" })).await;
    ci.authorization = ci.authorization.replace("Bearer", "token");
    let combined = async |name: &str| ci.get(&format!("team/app/commits/{name}/status")).await.json();
    let empty = combined(&sha).await;
    assert_eq!(empty["state"], "pending");
    assert_eq!(empty["total_count"], 0);

    let report =
        json!({ "state": "pending", "description": "<b>\u{1b}[2J\0", "target_url": "https://ci.test/1", "more": 1 });
    let created = ci.post(&format!("team/app/statuses/{}", sha.to_uppercase()), &report).await;
    let body = created.json();
    assert_eq!(created.status, 201, "{body}");
    assert_eq!(body["context"], "default");
    assert_eq!(body["description"], "<b> [2J ");
    assert_eq!(body["creator"]["login"], "jenkins");
    assert_eq!(body["target_url"], report["target_url"]);
    for (state, context, expected) in [
        ("success", "lint", "pending"),
        ("success", "Default", "success"),
        ("error", "lint", "failure"),
        ("success", "lint", "success"),
    ] {
        assert_eq!(ci.report("team/app", &sha, state, context).await, 201);
        assert_eq!(combined(&sha).await["state"], expected, "{state} {context}");
    }
    for name in ["topic/status", "heads/topic%2Fstatus", "v1", &sha[..8]] {
        let status = combined(name).await;
        assert_eq!(status["sha"], sha, "{name}");
        assert_eq!(status["total_count"], 2, "{name}");
    }
    assert_eq!(ci.get("team/app/commits/unknown/status").await.status, 404);
    let first = ci.get(&format!("team/app/commits/{sha}/statuses?per_page=3")).await;
    let next = link(&first).strip_prefix("<http://127.0.0.1").unwrap();
    let second = ci.call(next.strip_suffix(">; rel=\"next\"").unwrap(), None).await;
    let ids = [&first, &second]
        .map(|page| page.json().as_array().unwrap().iter().map(|item| item["id"].clone()).collect::<Value>());
    assert_eq!(ids, [json!([5, 4, 3]), json!([2, 1])]);
    assert!(!link(&second).contains("next"), "{}", link(&second));
    assert_eq!(ci.get(&format!("team/app/statuses/{sha}")).await.json().as_array().unwrap().len(), 5);
    assert_eq!(ci.call("/api/v3/user", None).await.json()["login"], "jenkins");
    assert!(
        ci.call("/api/v3/rate_limit", None).await.json()["resources"]["core"]["remaining"].as_u64().unwrap() > 1000
    );

    let backup = BackupRequest { directory: test.data().join("backup"), partial: false };
    backup::create(&test.app, backup.clone()).await.unwrap();
    let database = postgres::empty_database().await;
    let restore = Restore::prepare(backup, &test.data().join("restored"), None).unwrap();
    restore.run(&Database::connect(database.url(), "test", 2).unwrap(), false).await.unwrap();
    assert_eq!(
        database.client().await.query("SELECT FROM commit_statuses, token_status_grants", &[]).await.unwrap().len(),
        5
    );
}

#[tokio::test]
async fn only_status_tokens_report_and_only_valid_statuses_are_stored() {
    let test = test_app().await;
    test.create_repository("team/old").await;
    test.create_repository("team/other").await;
    let ci = StatusClient::new(&test, json!({ "status": ["team/old"] })).await;
    lifecycle::rename(&test.app, "team/old", "team/app").await.unwrap();
    assert_eq!(tokens::list(&test.app, false).await.unwrap()[0].status, ["team/app"]);
    assert_eq!(test.count("SELECT count(*) FROM token_grants").await, 0, "0.2.0 takes any grant for read access");
    assert_eq!(ci.report("team/other", SHA, "success", "ci").await, 404);
    for path in ["/api/v1/events", "/api/v1/me"] {
        assert_eq!(ci.call(path, None).await.status, 403, "{path}");
    }
    assert_eq!(ci.call("/-/sign-in", Some(&ci.authorization.replace("Bearer ", "token="))).await.status, 403);
    let pusher = StatusClient::new(&test, json!({ "push": ["team/app"] })).await;
    assert_eq!(pusher.report("team/app", SHA, "success", "ci").await, 403);
    assert_eq!(pusher.get("team/app").await.status, 200);
    for authorization in ["", "token sh_wrong"] {
        let response = StatusClient { test: &test, authorization: authorization.into() }.get("team/app").await;
        assert!(response.status == 401 && response.json()["message"].is_string(), "{}", response.json());
    }

    let with = |field: &str, value: String| json!({ "state": "success", field: value }).to_string();
    for (sha, body, code) in [
        (SHA, "state=success".to_owned(), 400),
        (SHA, "[]".into(), 400),
        (SHA, "{}".into(), 422),
        (SHA, with("state", "passed".into()), 422),
        (SHA, with("context", "c".repeat(256)), 422),
        (SHA, with("context", "a\0b".into()), 422),
        (SHA, with("target_url", "u".repeat(2049)), 422),
        (SHA, with("description", "d".repeat(70_000)), 413),
        ("main", with("context", "ci".into()), 422),
        ("%00", with("context", "ci".into()), 404),
    ] {
        let response = ci.call(&format!("/api/v3/repos/team/app/statuses/{sha}"), Some(&body)).await;
        assert_eq!(response.status, code, "{body:.80}: {}", response.json());
        assert!(response.json()["message"].is_string(), "{body:.80}: {}", response.json());
        assert_eq!(response.json()["errors"].is_array(), code == 422);
    }
    assert_eq!(test.count("SELECT count(*) FROM commit_statuses").await, 0);
    assert_eq!(ci.report("team/app", SHA, "pending", "ci").await, 201);
    let fill = "INSERT INTO commit_statuses (repository_id, sha, state, context, creator)
                SELECT repository_id, sha, state, context, creator FROM commit_statuses, generate_series(2, 1000)";
    test.execute(fill).await;
    assert_eq!(ci.report("team/app", SHA, "success", "CI").await, 422);
    assert_eq!(ci.report("team/app", SHA, "success", "other").await, 201);
}

#[tokio::test]
async fn every_repository_is_reachable_by_the_names_in_its_webhooks() {
    let test = test_app().await;
    let _worker = test.start_worker();
    let receiver = Receiver::accepting().await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*", "format": "github" })).await;
    let ci = StatusClient::new(&test, json!({ "status": ["*"] })).await;
    let checkout = test.git.init("work").await;
    // The first two have the same owner and name in their webhooks.
    let names = ["app", "surehook/app", "a/b/app", "a/commits/statuses"];
    for name in names {
        test.create_repository(name).await;
    }
    for (number, name) in names.into_iter().enumerate() {
        checkout.ok(["checkout", "--orphan", &format!("b{number}")]).await;
        let sha = checkout.commit("a", name).await;
        checkout.ok(["push", test.repository_path(name).to_str().unwrap(), "HEAD:refs/heads/main"]).await;
        test.capture().await;
        let webhook: Value = serde_json::from_slice(&receiver.wait_for(number + 1).await[number].body).unwrap();
        let sent = &webhook["repository"];
        let owner = sent["owner"]["login"].as_str().unwrap();
        let short = sent["name"].as_str().unwrap();
        let owners = [owner.to_owned(), owner.replace('/', "%2F"), owner.replace('/', "~")];
        for path in owners.map(|owner| format!("{owner}/{short}")) {
            assert_eq!(ci.report(&path, &sha, "success", &path).await, 201, "{path}");
            assert_eq!(
                ci.get(&format!("{path}/commits/{sha}/status")).await.json()["repository"]["id"],
                sent["id"],
                "{path}"
            );
        }
        let shown = ci.get(sent["full_name"].as_str().unwrap()).await.json();
        for field in ["/id", "/name", "/full_name", "/owner/login", "/html_url"] {
            assert_eq!(shown.pointer(field), sent.pointer(field), "{name} {field}");
        }
        let stored = format!(
            "SELECT count(*) FROM commit_statuses JOIN repositories USING (repository_id) WHERE name = '{name}'"
        );
        assert_eq!(test.count(&stored).await, 3);
    }
}

#[tokio::test]
async fn a_commit_is_shown_without_its_files_to_those_who_can_read_statuses() {
    let test = test_app().await;
    test.create_repository("team/app").await;
    test.create_repository("team/other").await;
    let checkout = test.checkout("team/app").await;
    let parent = checkout.commit("first-file", "1").await;
    checkout.commit("private-file", "private text").await;
    checkout.ok(["commit", "--amend", "--message", "Second"]).await;
    let sha = checkout.ok(["rev-parse", "HEAD"]).await;
    checkout.ok(["tag", "-a", "v1", "-m", "v1"]).await;
    let tag = checkout.ok(["rev-parse", "v1"]).await;
    let tree = checkout.ok(["rev-parse", "HEAD^{tree}"]).await;
    checkout
        .ok(["push", "origin", "HEAD:refs/heads/main", "HEAD:refs/heads/a/b", "HEAD:refs/heads/status", "v1"])
        .await;
    test.capture().await;
    let ci = StatusClient::new(&test, json!({ "status": ["team/app"] })).await;
    let get = async |name: &str| ci.get(&format!("team/app/commits/{name}")).await;

    for name in [&*sha, &sha.to_uppercase(), &sha[..7], &tag, "HEAD", "main", "heads/a%2Fb", "status", "v1"] {
        assert_eq!(get(name).await.json()["sha"], sha, "{name}");
    }
    let commit = get(&sha).await.json();
    assert_eq!(commit["url"], format!("http://127.0.0.1/api/v3/repos/team/app/commits/{sha}"));
    let reader = StatusClient::new(&test, json!({ "status": ["team/app"], "read": ["team/app"] })).await;
    let readable = reader.get("team/app/commits/main").await.json();
    assert_eq!(readable["commit"]["message"], "Second");
    for field in ["message", "author/name", "author/email", "committer/name", "committer/email"] {
        let value = |commit: &Value| commit.pointer(&format!("/commit/{field}")).unwrap().clone();
        assert_eq!((value(&commit), value(&readable) == ""), (json!(""), false), "{field}");
    }
    assert_eq!(commit["commit"]["tree"]["sha"], tree);
    assert_eq!(commit["parents"][0]["sha"], parent);
    assert!(!commit.to_string().contains("private"), "{commit}");
    for name in
        [SHA, &"a".repeat(64), &"0".repeat(40), &tree, &sha[..6], "unknown", "main~1", "%C3%A9%C3%A9%C3%A9%C3%A9", ""]
    {
        assert_eq!(get(name).await.status, if name.is_empty() { 404 } else { 422 }, "{name}");
    }
    assert_eq!(ci.get(&format!("team/other/commits/{sha}")).await.status, 404);
    assert_eq!(
        StatusClient { test: &test, authorization: String::new() }.get("team/app/commits/main").await.status,
        401
    );

    // A CI server's own merge commit, and a repository that this server cannot read.
    assert_eq!(ci.report("team/app", SHA, "pending", "ci").await, 201);
    assert_eq!(get(SHA).await.json()["sha"], SHA);
    std::fs::remove_dir_all(test.repository_path("team/app")).unwrap();
    assert_eq!(get("main").await.json()["sha"], sha);
}
