//! The GitHub, Gitea and GitLab formats.

use serde_json::{Value, json};
use surehook_app::repositories;
use surehook_test_app::request;
use surehook_testkit::receiver::MockResponse;

use super::{REPOSITORY, Site};
use crate::operations::{show_endpoint, warnings};

const FORMATS: [&str; 3] = ["github", "gitea", "gitlab"];

async fn site_with_each_format() -> Site {
    let site = Site::new().await;
    for format in FORMATS {
        site.add(format, json!({ "format": format })).await;
    }
    site
}

fn commit_ids(body: &Value) -> Vec<&str> {
    body["commits"].as_array().unwrap().iter().map(|commit| commit["id"].as_str().unwrap()).collect()
}

fn files_listed(body: &Value) -> usize {
    let commits = body["commits"].as_array().unwrap().iter().chain(body.get("head_commit"));
    commits.map(|commit| commit["added"].as_array().unwrap().len()).sum()
}

#[tokio::test]
async fn each_format_sends_the_events_that_its_forge_does() {
    let site = site_with_each_format().await;
    site.add("github-all", json!({ "format": "github", "event_types": ["push,create,delete"] })).await;
    site.add("gitea-all", json!({ "format": "gitea" })).await;
    site.set("gitea-all", json!({ "event_types": ["*"] })).await;
    site.add("deletions", json!({ "format": "github", "event_types": ["delete"] })).await;
    let work = site.checkout().await;
    let commit = site.push_file(&work, "a").await;
    work.ok(["tag", "--annotate", "--message", "One", "v1"]).await;
    for refspec in ["main:topic", "v1", ":topic", ":v1", "main:refs/pull/1/head"] {
        site.push(&work, refspec).await;
    }
    site.settled(6).await;

    let events = |name, header| site.header(name, header).join(",");
    assert_eq!(events("github", "x-github-event"), "push,push,push,push,push");
    assert_eq!(events("github-all", "x-github-event"), "create,push,create,push,create,push,push,delete,push,delete");
    assert_eq!(events("gitea", "x-gitea-event"), "push,push,push,push");
    assert_eq!(events("gitea-all", "x-gogs-event"), "create,push,create,push,push,create,delete,push,delete");
    for header in ["event", "event-type", "delivery", "signature"] {
        let [forgejo, gitea] =
            ["forgejo", "gitea"].map(|forge| site.header("gitea-all", &format!("x-{forge}-{header}")));
        assert_eq!(forgejo, gitea);
    }
    assert_eq!(events("gitlab", "x-gitlab-event"), "Push Hook,Push Hook,Tag Push Hook,Push Hook,Tag Push Hook");
    assert_eq!(site.field("deletions", "ref"), ["topic", "v1"]);
    assert_eq!(site.field("deletions", "ref_type"), ["branch", "tag"]);
    let gitlab = site.bodies("gitlab");
    assert_eq!(gitlab[2]["after"], work.ok(["rev-parse", "v1"]).await);
    assert_eq!(gitlab[2]["checkout_sha"], commit);
    assert_eq!(gitlab[3]["checkout_sha"], Value::Null);
    let stored = site.app.count("SELECT count(*) FROM outbox_bodies WHERE format = 'github'").await;
    assert_eq!(stored, 10, "endpoints of one format share their bodies");
}

#[tokio::test]
async fn bodies_carry_the_commits_and_the_identity_of_the_repository() {
    let site = site_with_each_format().await;
    let web_url = "https://forge.example.com/git/team/app";
    let identity = request(json!({ "web_url": web_url, "forge_id": 42 }));
    repositories::update(&site.app.app, REPOSITORY, identity).await.unwrap();
    let work = site.checkout().await;
    let first = work.commit("a", "a").await;
    let second = site.push_file(&work, "b").await;
    site.settled(1).await;

    let [github, gitea, gitlab] = FORMATS.map(|format| site.bodies(format).remove(0));
    assert_eq!(commit_ids(&github), [&first, &second]);
    assert_eq!(commit_ids(&gitea), [&second, &first]);
    assert_eq!(commit_ids(&gitlab), [&first, &second]);
    for body in [&github, &gitea] {
        assert_eq!(body["head_commit"]["added"], json!(["b"]));
        assert_eq!(body["repository"]["id"], 42);
        assert_eq!(body["repository"]["html_url"], web_url);
        assert_eq!(body["repository"]["name"], "app");
        assert_eq!(body["repository"]["owner"]["html_url"], "https://forge.example.com/git/team");
    }
    assert!(github["repository"]["created_at"].is_i64() && gitea["repository"]["created_at"].is_string());
    assert_eq!(gitlab["project"]["web_url"], web_url);
    assert_eq!(gitlab["project"]["path_with_namespace"], REPOSITORY);
}

#[tokio::test]
async fn a_shortened_payload_lists_no_files() {
    let site = site_with_each_format().await;
    let work = site.checkout().await;
    for number in 0..20 {
        work.commit(&format!("{number}"), "").await;
    }
    let head = site.push_file(&work, "last").await;
    work.commit("small", "").await;
    site.push_too_many_files(&work).await;
    site.settled(2).await;

    let listed = FORMATS.map(|format| site.bodies(format).iter().map(files_listed).collect::<Vec<_>>());
    assert_eq!(listed, [[22, 0], [22, 0], [0, 0]]);
    let gitlab = &site.bodies("gitlab")[0];
    assert_eq!(commit_ids(gitlab)[19..], [&head]);
    assert_eq!(gitlab["total_commits_count"], 21);
}

#[tokio::test]
async fn a_replay_sends_the_stored_bytes_and_headers() {
    let site = Site::new().await;
    site.receiver.respond_to_all(MockResponse::status(500));
    for format in FORMATS {
        site.add(format, json!({ "format": format, "max_attempts": 1 })).await;
    }
    site.push_file(&site.checkout().await, "a").await;
    site.settled(1).await;
    site.receiver.respond_to_all(MockResponse::status(200));
    repositories::update(&site.app.app, REPOSITORY, request(json!({ "forge_id": 42 }))).await.unwrap();
    site.app.replay_many(json!({ "filter": { "all": true } })).await;
    site.settled(1).await;

    for format in FORMATS {
        let requests = site.requests(format);
        for header in ["x-webhook-id", "x-signature"] {
            let values = site.header(format, header);
            assert_eq!(values, [values[0].as_str(); 2], "{format} {header}");
        }
        let events = site.header(format, &format!("x-{format}-event"));
        assert_eq!((&requests[0].body, &events[0]), (&requests[1].body, &events[1]), "{format}");
    }
}

#[tokio::test]
async fn a_push_that_cannot_be_rendered_becomes_a_dead_letter() {
    let site = site_with_each_format().await;
    let sql = "SELECT outbox_enqueue('RepositoryPushed', repository_id::text, '{}') FROM repositories";
    site.app.execute(sql).await;
    site.settled(1).await;
    assert_eq!(site.app.count("SELECT count(*) FROM outbox_dlq WHERE last_error LIKE '%not a valid push%'").await, 3);
    assert!(site.receiver.requests().is_empty());
}

#[tokio::test]
async fn an_endpoint_inserted_without_routing_receives_pushes() {
    let site = Site::new().await;
    let insert = "INSERT INTO endpoints (name, url, format, event_types, secret, allow_private)
                  SELECT format, $1 || format, format, '{push}', 'secret', true FROM unnest('{github,gitlab}'::text[]) AS format";
    site.app.sql.execute(insert, &[&site.receiver.url("/")]).await.unwrap();
    // The inserted endpoint must not receive the renderings of another one.
    site.add("creations", json!({ "format": "github", "event_types": ["create"] })).await;
    let commit = site.push_file(&site.checkout().await, "file").await;
    site.settled(1).await;
    assert_eq!(site.header("github", "x-github-event"), ["push"]);
    assert_eq!(site.field("gitlab", "after"), [commit]);
    let shown = show_endpoint(&site.app, "github").await;
    assert!(warnings(&shown).concat().contains("surehook endpoint set github"), "{shown}");
    assert_eq!(site.set("github", json!({})).await, "");
}
