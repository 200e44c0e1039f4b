//! Repositories that send no webhooks, or send them late: skipped or followed.

use std::os::unix::fs::{PermissionsExt as _, chown, symlink};
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use surehook_testkit::receiver::Receiver;

use super::support::{assert_cleared, assert_reported};
use crate::world::{Running, World};

/// A user id without an account.
const SERVICE: u32 = 54_323;

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn post(server: &Running, remote: &Value, header: &str) -> String {
    let url = format!("http://{}/-/hooks/{}", server.address, remote["repository_id"].as_str().unwrap());
    let options = ["--silent", "--output", "/dev/null", "--write-out", "%{http_code}", "--data", "{}", "--header"];
    String::from_utf8(Command::new("curl").args(options).args([header, &url]).output().unwrap().stdout).unwrap()
}

#[tokio::test]
async fn every_repository_that_a_watch_misses_is_reported() {
    let world = World::new().await;
    let root = world.git.path().canonicalize().unwrap().join("git");
    let bare = ["c++.git", "c__.git", ".store/1.git", "dot/.git", "work/inner.git", "app.wiki.git", "old/app.git"];
    for name in bare.into_iter().chain(["../imported.git"]) {
        world.git.ok(["init", "--bare", text(&root.join(name))]).await;
    }
    for name in ["work", "checkout"] {
        world.git.ok(["init", text(&root.join(name))]).await;
    }
    for (target, link) in [(".store/1.git", "hidden.git"), ("c++.git", "alias.git"), ("../imported.git", "link.git")] {
        symlink(target, root.join(link)).unwrap();
    }
    let server = world.serve_alerting();
    world.run(&["repo", "import", text(&root.join("../imported.git"))]);
    let watch = world.json(&["repo", "watch", text(&root), "--exclude=old"]);
    let skipped = Vec::from_iter(watch["skipped"].as_array().unwrap().iter().map(|at| at["path"].as_str().unwrap()));
    let missed = ["c__.git", "dot", "hidden.git", "work"];
    assert_eq!(skipped, missed.map(|name| text(&root.join(name)).to_owned()));
    assert_reported(&world, &server, "watch_skipped").await;

    let exclusions = missed.map(|name| format!("--exclude={name}"));
    world.run(&[&["repo", "watch", text(&root)][..], &exclusions.each_ref().map(String::as_str)].concat());
    assert_cleared(&world, &server, "watch_skipped").await;

    // A repository that stays incomplete is reported once it has stopped changing.
    std::fs::create_dir_all(root.join("partial.git/objects")).unwrap();
    std::fs::write(root.join("partial.git/HEAD"), "ref: refs/heads/main\n").unwrap();
    let alert = assert_reported(&world, &server, "watch_skipped").await;
    assert!(alert["details"].as_str().unwrap().contains("partial.git"), "{alert}");
}

#[tokio::test]
async fn an_endpoint_that_followed_a_rename_is_reported_when_the_old_name_gets_a_push() {
    let world = World::new().await;
    let root = world.git.path().canonicalize().unwrap().join("git");
    let (app, old) = (root.join("app.git"), root.join("old.git"));
    let discover = || world.run(&["repo", "watch", text(&root)]);
    let unmatched = || {
        let output = world.command(&world.database_url, &["doctor", "--json"]).output().unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        report["findings"].as_array().unwrap().iter().filter(|found| found["kind"] == "endpoint_unmatched").count()
    };
    world.git.ok(["init", "--bare", text(&app)]).await;
    discover();
    let receiver = Receiver::accepting().await;
    for name in ["first", "second"] {
        world.endpoint(name, "app", &receiver.url("/"), &[]);
    }
    std::fs::rename(&app, &old).unwrap();
    world.git.ok(["init", "--bare", text(&app)]).await;
    discover();
    assert_eq!(unmatched(), 0, "no push has been missed");

    let server = world.serve_alerting();
    let work = world.checkout(text(&app)).await;
    work.commit("file", "text").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    let alert = assert_reported(&world, &server, "endpoint_unmatched").await;
    assert!(alert.to_string().contains("new repository app: it follows the earlier one, now named old"), "{alert}");
    assert_eq!(unmatched(), 2);
    world.run(&["endpoint", "set", "first", "--timeout=20s"]);
    assert_eq!(unmatched(), 2, "only setting the scopes decides which repository is meant");
    world.run(&["endpoint", "set", "first", "--repo=old"]);
    assert_eq!(unmatched(), 1);
    world.run(&["endpoint", "set", "first", "--repo=app"]);
    assert_cleared(&world, &server, "endpoint_unmatched").await;
}

#[tokio::test]
async fn root_cannot_add_repositories_that_the_service_cannot_capture() {
    if !surehook_testkit::prerequisite::root() {
        return;
    }
    let world = World::new().await;
    chown(world.data(), Some(SERVICE), Some(SERVICE)).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (root, app) = (directory.path().join("git"), directory.path().join("git/app.git"));
    world.git.ok(["init", "--bare", text(&app)]).await;
    let assert_refused = |reason: &str| {
        for arguments in [["repo", "watch", text(&root)], ["repo", "import", text(&app)]] {
            let output = world.command(&world.database_url, &arguments).output().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(!output.status.success() && stderr.contains(reason), "{arguments:?}: {stderr}");
        }
    };
    let set_mode = |mode| std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o755);
    assert_refused("belongs to root");
    assert!(
        Command::new("chown").args(["-R", &format!("{SERVICE}:{SERVICE}"), text(&app)]).status().unwrap().success()
    );
    set_mode(0o700);
    assert_refused("Permission denied");
    assert_eq!(world.count("SELECT (SELECT count(*) FROM watches) + count(*) FROM repositories").await, 0);

    set_mode(0o755);
    world.run(&["repo", "import", text(&app)]);
    let hook = std::fs::read_to_string(app.join("hooks/post-receive")).unwrap();
    assert!(hook.contains(text(&world.data().join("doorbell"))), "the hook must notify the service: {hook}");
    assert_eq!(world.json(&["repo", "watch", text(&root)])["repositories"], 1);
}

#[tokio::test]
async fn rejected_hooks_and_refs_set_aside_are_reported() {
    let world = World::new().await;
    let upstream = world.git.init("upstream").await;
    let commit = upstream.commit("file", "text").await;
    let server = world.serve_alerting();
    let remote = world.json(&["repo", "follow", &format!("file://{}", text(upstream.path())), "--interval=1d"]);
    let status = || world.json(&["repo", "remotes", "upstream"])["status"].as_str().unwrap().to_owned();
    let accepted = format!("X-Gitlab-Token: {}", remote["hook_secret"].as_str().unwrap());

    for header in
        ["Accept: */*", "Accept: */*", "Accept: */*", "X-Hub-Signature-256: sha256=00", "X-GitHub-Event: push"]
    {
        assert_eq!(post(&server, &remote, header), "401");
    }
    assert_eq!(status(), "healthy");
    assert_eq!(post(&server, &remote, "X-Gitlab-Token: wrong"), "401");
    assert_eq!(status(), "hooks_rejected");
    assert!(world.run(&["repo", "remotes", "--failing"]).contains("the token does not match"));
    world.until("the first poll", "SELECT count(*) FROM remotes WHERE next_poll_at > now()").await;
    let version = "SELECT xmin::text::bigint FROM remotes";
    let before = world.count(version).await;
    assert_eq!(post(&server, &remote, "X-Gitlab-Token: wrong"), "401");
    assert_eq!(world.count(version).await, before, "further rejections must write nothing");

    let packed_refs = upstream.path().join(".git/packed-refs");
    std::fs::write(&packed_refs, format!("{commit} refs/heads/{}\n", "x".repeat(251))).unwrap();
    assert_eq!(post(&server, &remote, &accepted), "202");
    let alert = assert_reported(&world, &server, "refs_set_aside").await;
    assert!(alert["details"].as_str().unwrap().contains("refs/heads/xxx"), "{alert}");
    assert_eq!(status(), "refs_set_aside");

    std::fs::remove_file(packed_refs).unwrap();
    assert_eq!(post(&server, &remote, &accepted), "202");
    assert_cleared(&world, &server, "refs_set_aside").await;
    assert_eq!(status(), "healthy");
}
