//! No command deletes a reflog.

use super::support::{Fixture, all_files};

#[tokio::test]
async fn a_force_pushed_commit_survives_unwatch_and_detach() {
    for command in ["watch", "import"] {
        let fixture = Fixture::new().await;
        let (bare, work, first) = fixture.with_a_commit("git/app.git").await;
        let root = fixture.path("git");
        let path = if command == "watch" { root.to_str().unwrap() } else { bare.path().to_str().unwrap() };
        fixture.world.run(&["repo", command, path]);

        let lost = work.commit("a", "2").await;
        work.ok(["push", "--quiet", "origin", "main"]).await;
        work.ok(["push", "--quiet", "--force", "origin", &format!("{first}:refs/heads/main")]).await;
        fixture.world.run(&if command == "watch" { ["repo", "unwatch", path] } else { ["repo", "detach", "app"] });

        bare.ok(["gc", "--quiet", "--prune=now"]).await;
        assert_eq!(bare.ok(["log", "-1", "--format=%H", "main@{1}"]).await, lost, "{command}");
    }
}

#[tokio::test]
async fn a_watch_sets_aside_the_reflogs_of_pull_requests_that_an_import_caused() {
    let fixture = Fixture::new().await;
    let (bare, work, _) = fixture.with_a_commit("git/app.git").await;
    fixture.import(&bare, &[]);
    work.ok(["push", "--quiet", "origin", "main:refs/pull/1/head"]).await;
    let path = bare.path().join("logs/refs/pull/1/head");
    let reflog = std::fs::read(&path).unwrap();

    fixture.world.run(&["repo", "watch", fixture.path("git").to_str().unwrap()]);
    assert!(!path.exists());
    assert!(all_files(bare.path()).values().any(|(_, _, bytes)| *bytes == reflog));
}
