//! The filter that needs a server: push options.

use super::{Site, push_file, push_message};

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
