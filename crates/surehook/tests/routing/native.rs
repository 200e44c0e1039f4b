//! The native payload's URLs and schema, and the facts that it keeps for other formats.

use serde_json::{Value, json};

use super::{REPOSITORY, Site, push, push_file};
use crate::world::program;

const SCHEMA: &str = include_str!("../../../../docs/push-event.schema.json");

#[test]
fn the_published_schema_matches_the_types() {
    let output = std::process::Command::new(program()).args(["event", "schema"]).output().unwrap();
    let generated: Value = serde_json::from_slice(&output.stdout).unwrap();
    let published: Value = serde_json::from_str(SCHEMA).unwrap();
    assert!(generated == published, "run: surehook event schema > docs/push-event.schema.json");
}

#[tokio::test]
async fn the_payload_has_the_urls_of_the_repository() {
    let site = Site::new().await;
    site.add("ci", &[]);
    let work = site.checkout().await;
    push_file(&work, "a").await;
    site.settled(1).await;
    let (web_url, ssh_url) = ("https://forge.example.com/team/app", "git@forge.example.com:team/app.git");
    site.world.run(&["repo", "set", REPOSITORY, "--web-url", web_url, "--ssh-url", ssh_url]);
    push_file(&work, "b").await;
    site.settled(2).await;

    let bodies = site.bodies("ci");
    assert_eq!(bodies[0]["repository"]["clone_url"], format!("http://{}/team/app.git", site.server.address));
    assert_eq!(bodies[0]["repository"].get("ssh_url"), None);
    assert_eq!(bodies[1]["repository"]["web_url"], web_url);
    assert_eq!(bodies[1]["repository"]["ssh_url"], ssh_url);
}

#[tokio::test]
async fn the_commits_of_a_merged_branch_were_pushed_before_and_are_not_distinct() {
    let site = Site::new().await;
    site.add("native", &[]);
    site.add("github", &["--format", "github"]);
    let work = site.checkout().await;
    push_file(&work, "a").await;

    // The branch has moved on since the commit that is merged.
    work.ok(["switch", "--quiet", "--create", "topic"]).await;
    let merged = work.commit("b", "b").await;
    work.commit("c", "c").await;
    push(&work, "topic").await;
    work.ok(["switch", "--quiet", "main"]).await;
    work.ok(["merge", "--quiet", "--no-ff", "--no-edit", &merged]).await;
    push(&work, "main").await;
    work.ok(["branch", "--force", "topic", "main"]).await;
    push(&work, "+topic").await;
    site.settled(4).await;

    // Each push's commits, and then its head.
    let values = |endpoint: &str, field: &str| {
        let mut bodies = site.bodies(endpoint);
        bodies.sort_by_key(|body| body["ref"].to_string());
        Value::from_iter(bodies.iter().map(|body| {
            let commits = body["commits"].as_array().unwrap().iter().chain([&body["head_commit"]]);
            Value::from_iter(commits.map(|commit| commit[field].clone()))
        }))
    };
    let distinct = json!([[true, true], [false, true, true], [true, true, true], [false, false]]);
    assert_eq!(values("github", "distinct"), distinct);
    let pushed_before = json!([[null, null], [true, null, null], [null, null, null], [true, true]]);
    assert_eq!(values("native", "pushed_before"), pushed_before);
}
