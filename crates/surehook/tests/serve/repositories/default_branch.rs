//! The default branch: adopted from the first push, or set by an operator.

use super::support::{Fixture, assert_contains};
use crate::world::script;

async fn head(test: &Fixture, name: &str) -> String {
    test.world.git.at(test.directory(name)).ok(["symbolic-ref", "--short", "HEAD"]).await
}

#[tokio::test]
async fn the_first_pushed_branch_is_cloned_and_reported() {
    let test = Fixture::new().await;
    test.create("app");
    test.work().ok(["push", &test.url("app"), "main:master"]).await;
    assert_eq!(test.webhook(1).await["repository"]["default_branch"], "master");
    assert!(test.world.git.clone(&test.url("app"), "clone").await.path().join("file").exists());
    test.world.git.at(test.directory("app")).ok(["pack-refs", "--all"]).await;
    test.push(&test.url("app")).await;
    assert_eq!(head(&test, "app").await, "master");
}

#[tokio::test]
async fn default_branch_prefers_main_then_master_then_the_first_pushed() {
    let test = Fixture::new().await;
    for (name, pushes, expected) in [
        ("order", "main:zulu main:alpha", "zulu"),
        ("main", "main:alpha main:master main", "main"),
        ("master", "main:alpha main:master", "master"),
        ("tag", "main:refs/tags/v1; main:release/one", "release/one"),
        ("rejected", "main:rejected main:good", "good"),
        ("deleted", "main:scratch; main; :scratch", "main"),
        ("protected", "main main:other; :main", "main"),
    ] {
        test.world.run(&["repo", "create", name]);
        let hooks = test.directory(name).join("hooks");
        std::fs::create_dir(&hooks).unwrap();
        script(&hooks, "update", "#!/bin/sh\n[ \"$1\" != refs/heads/rejected ]\n");
        for refspecs in pushes.split("; ") {
            test.work().run(["push", &test.url(name)].into_iter().chain(refspecs.split(' '))).await;
        }
        assert_eq!(head(&test, name).await, expected, "{name}");
    }
}

#[tokio::test]
async fn an_existing_repository_with_an_unborn_head_is_repaired() {
    let test = Fixture::new().await;
    test.create("app");
    test.work().ok(["push", test.directory("app").to_str().unwrap(), "main:trunk"]).await;
    test.work().ok(["push", &test.url("app"), "main:feature"]).await;
    assert_eq!(head(&test, "app").await, "trunk");
}

#[tokio::test]
async fn an_explicit_choice_is_validated_and_kept() {
    let test = Fixture::new().await;
    test.create("app");
    test.world.run(&["repo", "set", "app", "--default-branch", "develop"]);
    test.work().ok(["push", &test.url("app"), "main:feature"]).await;
    assert_eq!(test.webhook(1).await["repository"]["default_branch"], "develop");
    for (branch, reason) in [("faeture", "Did you mean feature?"), ("a..b", "not a valid"), ("", "not a valid")] {
        assert_contains(&test.stderr(1, &["repo", "set", "app", "--default-branch", branch]), reason);
    }
    let changed = test.world.json(&["repo", "set", "app", "--default-branch", "refs/heads/feature"]);
    assert_eq!(changed["default_branch"], "feature");
    assert!(!test.work().run(["push", &test.url("app"), ":feature"]).await.status.success());
}

#[tokio::test]
async fn the_head_of_an_imported_repository_changes_only_on_request() {
    let test = Fixture::new().await;
    let path = test.import().await;
    test.work().ok(["push", &test.url("app"), "main:master"]).await;
    assert_eq!(test.webhook(1).await["repository"]["default_branch"], "main");
    test.world.run(&["repo", "set", "app", "--default-branch", "master"]);
    assert_eq!(test.world.git.at(path).ok(["symbolic-ref", "HEAD"]).await, "refs/heads/master");
}

#[tokio::test]
async fn head_stays_on_a_branch_that_a_running_push_is_creating() {
    let test = Fixture::new().await;
    test.create("app");
    let (mut pushing, paused) = test.pause_push(&test.directory("app"), &test.url("app")).await;
    std::fs::remove_file(test.directory("app").join("hooks/pre-receive")).unwrap();
    test.work().ok(["push", &test.url("app"), "main:faster"]).await;
    std::fs::remove_file(paused).unwrap();
    assert!(pushing.wait().await.unwrap().success());
    assert_eq!(head(&test, "app").await, "main");
}
