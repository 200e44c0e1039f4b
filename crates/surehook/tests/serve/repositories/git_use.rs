//! Compatibility with git clients, and the environment that the server runs in.

use surehook_testkit::eventually;

use super::support::{Fixture, assert_contains};
use crate::world::{DEADLINE, World, script};

#[tokio::test]
async fn every_protocol_fetches_older_and_overwritten_commits() {
    let test = Fixture::new().await;
    test.import().await;
    test.world.run(&["repo", "create", "hosted"]);
    for name in ["app", "hosted"] {
        let url = test.url(name);
        let older = test.work().ok(["rev-parse", "main"]).await;
        let overwritten = test.push(&url).await;
        test.work().ok(["commit", "--amend", "--allow-empty", "--message", "Rewritten"]).await;
        test.work().ok(["push", "--force", &url, "main"]).await;
        for version in 0..=2 {
            let client = test.world.git.init(&format!("{name}-{version}")).await;
            for commit in [&older, &overwritten] {
                client.ok(["-c", &format!("protocol.version={version}"), "fetch", "--depth=1", &url, commit]).await;
                assert_eq!(&client.ok(["rev-parse", "FETCH_HEAD"]).await, commit);
            }
        }
    }
    test.world
        .git
        .ok(["-c", "protocol.version=0", "clone", "--filter=blob:none", &test.url("hosted"), "partial"])
        .await;
    assert!(test.world.git.path().join("partial/file").exists());
}

#[tokio::test]
async fn deleting_an_absent_ref_behaves_as_in_plain_git() {
    let test = Fixture::new().await;
    test.create("app");
    let plain = test.world.git.init_bare("plain.git").await;
    for refspecs in [
        "main :refs/tags/absent",
        ":refs/heads/absent",
        "--atomic :refs/heads/absent main:topic/one",
        ":refs/tags/absent :topic/one",
    ] {
        let mut reports = Vec::new();
        for url in [plain.path().to_str().unwrap(), &test.url("app")] {
            let report = test.work().ok(["push", "--porcelain", url].into_iter().chain(refspecs.split(' '))).await;
            reports.push((report.split_once('\n').unwrap().1.to_owned(), test.work().ok(["ls-remote", url]).await));
        }
        assert_eq!(reports[0], reports[1], "{refspecs}");
    }
    assert_eq!(test.webhook(3).await["ref"], "refs/heads/topic/one");
    assert_eq!(test.world.json(&["repo", "show", "app"])["last_sequence"], 3);
}

#[tokio::test]
async fn git_comes_from_the_path_or_from_a_setting() {
    for source in ["PATH", "SUREHOOK_GIT", "config"] {
        let mut world = World::new().await;
        let (directory, real) = (world.git.path().to_owned(), world.git.ok(["--exec-path"]).await);
        let (calls, config) = (directory.join("calls"), directory.join("surehook.toml"));
        let wrapper =
            script(&directory, "git", &format!("#!/bin/sh\necho \"$1\" >> {calls:?}\nexec '{real}/git' \"$@\"\n"));
        std::fs::write(&calls, "").unwrap();
        std::fs::write(&config, "").unwrap();
        world.environment.push(("SUREHOOK_CONFIG", config.clone()));
        match source {
            "config" => std::fs::write(&config, format!("[git]\nprogram = {wrapper:?}\n")).unwrap(),
            "PATH" => world.environment.push((source, directory)),
            _ => world.environment.push((source, wrapper)),
        }
        let arguments = ["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()];
        let server = world.start_with(&world.database_url, &arguments);
        world.git.ok(["ls-remote", &world.repository(&server, "app")]).await;
        let calls = std::fs::read_to_string(calls).unwrap();
        assert_contains(&calls, "upload-pack");
        assert_contains(&calls, "init");
    }
}

#[tokio::test]
async fn services_survive_sighup() {
    for command in ["serve", "worker", "receive --secret=s3cret --exec=true"] {
        let world = World::new().await;
        let arguments: Vec<&str> = command.split(' ').chain(["--listen", "127.0.0.1:0"]).collect();
        let mut service = world.start_with(&world.database_url, &arguments);
        let (status, _) = service.get("/healthz").await;
        service.signal("HUP");
        assert_eq!(service.get("/healthz").await.0, status, "{command}");
        eventually(DEADLINE, async || world.log().contains("ignoring SIGHUP").then_some(())).await;
        service.signal("TERM");
        assert_eq!(service.ended().await, Some(0));
    }
}
