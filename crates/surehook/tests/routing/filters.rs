//! The filters and warnings that need a server: push options, and its log.

use super::{Site, push, push_file, push_message};

#[tokio::test]
async fn skipping_is_opt_in_and_reads_only_the_head_commit() {
    let site = Site::new().await;
    site.add("all", &["--format", "github"]);
    site.add("skips", &["--skip-ci", "--format", "github"]);
    let work = site.checkout().await;
    push_message(&work, "Fix a typo [Skip CI]").await;
    push_message(&work, "Fix a typo\n\n[ci skip]").await;
    work.commit("a", "").await;
    work.ok(["push", "-o", "ci.skip", "origin", "main"]).await;
    work.ok(["commit", "--allow-empty", "--message", "[skip ci]"]).await;
    let built = push_file(&work, "b").await;
    site.settled(4).await;

    assert_eq!(site.field("skips", "after"), [built]);
    assert_eq!(site.requests("all").len(), 4);
}

#[tokio::test]
async fn an_unfiltered_endpoint_is_warned_about_pull_request_refs() {
    let site = Site::new().await;
    site.add("open", &[]);
    site.add("closed", &["--ref", "!refs/pull/*"]);
    let work = site.checkout().await;
    work.commit("a", "").await;
    push(&work, "main:refs/pull/1/head").await;
    site.settled(1).await;

    let log = site.world.log();
    assert!(log.contains("Endpoint open receives") && !log.contains("Endpoint closed"), "{log}");
    assert!(site.add("new", &[]).contains("refs/pull/1/head"));
    assert_eq!(site.add("wanted", &["--ref", "refs/pull/*"]), "");
    assert_eq!(site.add("forge", &["--format", "gitea"]), "");
}
