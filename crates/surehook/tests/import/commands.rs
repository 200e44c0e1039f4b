//! `repo import` and `repo detach`, and their changes to a repository.

use surehook_testkit::eventually;

use super::support::{Fixture, settings_of, zeros};
use crate::world::{DEADLINE, script};

#[tokio::test]
async fn existing_refs_produce_no_events() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    work.ok(["push", "--quiet", "origin", "main:refs/heads/old", "main:refs/tags/v1"]).await;
    let _server = fixture.world.serve();
    let imported = fixture.import(&bare, &["--name", "team/app"]);
    assert_eq!((&imported["name"], &imported["refs"], &imported["events"]), (&"team/app".into(), &3.into(), &0.into()));
    assert_eq!(imported["hook"], "installed");
    let second = work.commit("a", "2").await;
    work.ok(["push", "--quiet", "origin", "main", ":old"]).await;
    let mut updates = fixture.until_updates("team/app", 2).await;
    updates.sort();
    assert_eq!(updates, [("refs/heads/main".into(), first.clone(), second), ("refs/heads/old".into(), first, zeros())]);
    let shown = fixture.world.json(&["repo", "show", "team/app"]);
    assert_eq!((&shown["origin"], &shown["state"]), (&"imported".into(), &"active".into()));
    assert_eq!(shown["path"], bare.path().canonicalize().unwrap().to_str().unwrap());
    fixture.world.run(&["repo", "create", "ours"]);
    let listed = fixture.world.json(&["repo", "list"]);
    let origins: Vec<_> = listed.as_array().unwrap().iter().map(|row| row["origin"].as_str().unwrap()).collect();
    assert_eq!(origins, ["hosted", "imported"]);
    for command in [&["repo", "list"][..], &["repo", "show", "team/app"], &["storage", "list"]] {
        let text = fixture.world.run(command).to_lowercase();
        assert!(text.contains("watched") && !text.contains("imported"), "{text}");
    }
}

#[tokio::test]
async fn send_existing_reports_existing_refs_as_created() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    work.ok(["push", "--quiet", "origin", "main:refs/tags/v1"]).await;
    let imported = fixture.import(&bare, &["--send-existing"]);
    assert_eq!((&imported["refs"], &imported["events"]), (&2.into(), &2.into()));
    let expected = ["refs/heads/main", "refs/tags/v1"].map(|name| (name.into(), zeros(), first.clone()));
    let mut updates = fixture.updates("app").await;
    updates.sort();
    assert_eq!(updates, expected);
}

#[tokio::test]
async fn detach_restores_the_configuration_and_hooks() {
    let fixture = Fixture::new().await;
    for (name, settings) in [
        ("plain.git", &[][..]),
        ("logged.git", &[["core.logAllRefUpdates", "true"]]),
        ("always.git", &[["core.logAllRefUpdates", "always"], ["surehook.note", "of mine"]]),
    ] {
        let (bare, work, first) = fixture.with_a_commit(name).await;
        for [key, value] in settings {
            bare.ok(["config", key, value]).await;
        }
        if name == "plain.git" {
            std::fs::remove_dir_all(bare.path().join("hooks")).unwrap();
        }
        let before = settings_of(bare.path());
        fixture.import(&bare, &[]);
        assert_eq!(bare.ok(["config", "core.logAllRefUpdates"]).await, "always");
        assert!(bare.path().join("hooks/post-receive").exists());
        let second = work.commit("a", "2").await;
        work.ok(["push", "--quiet", "origin", "main"]).await;
        let name = name.trim_end_matches(".git");
        let server = fixture.world.serve();
        assert_eq!(fixture.until_updates(name, 1).await, [("refs/heads/main".into(), first, second)]);
        let mark = bare.path().join("surehook-highwater");
        eventually(DEADLINE, async || mark.exists().then_some(())).await;
        fixture.world.run(&["repo", "detach", name]);
        drop(server);
        assert_eq!(settings_of(bare.path()), before, "{name}");
        let (problem, _) = fixture.fails(&["repo", "detach", name]);
        assert!(problem.contains(&format!("no repository named {name}")), "{problem}");
        // Its history can be read, and it can be imported again.
        let events = fixture.world.json(&["event", "list", "--repo", name]);
        assert_eq!(events.as_array().unwrap().len(), 1);
        assert_eq!(fixture.import(&bare, &[])["events"], 0);
        std::fs::remove_dir_all(work.path()).unwrap();
    }
}

#[tokio::test]
async fn detach_captures_earlier_pushes() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    fixture.import(&bare, &[]);
    let second = work.commit("a", "2").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    fixture.world.run(&["repo", "detach", "app"]);
    assert_eq!(fixture.updates("app").await, [("refs/heads/main".into(), first, second)]);
}

#[tokio::test]
async fn existing_hook_is_kept_and_notifies_with_the_suggested_line() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    let hooks = bare.path().join("hooks");
    let text = "#!/bin/sh\ncat > seen\n";
    let hook = script(&hooks, "post-receive", text);
    let imported = fixture.import(&bare, &[]);
    assert_eq!(imported["hook"], "foreign");
    assert_eq!(std::fs::read_to_string(&hook).unwrap(), text);
    assert_eq!(imported["hook_path"], hook.canonicalize().unwrap().to_str().unwrap());
    let doctor = || fixture.world.json(&["doctor"]).to_string();
    assert!(doctor().contains("no post-receive hook notifies"));
    script(&hooks, "post-receive", &format!("{text}{}\n", imported["hook_line"].as_str().unwrap()));
    assert!(!doctor().contains("no post-receive hook notifies"));
    let _server = fixture.serve_without_scan();
    let second = work.commit("a", "2").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    assert_eq!(fixture.until_updates("app", 1).await, [("refs/heads/main".into(), first, second)]);
    assert!(bare.path().join("seen").exists());
    fixture.world.run(&["repo", "detach", "app"]);
    assert!(std::fs::read_to_string(&hook).unwrap().starts_with(text));
}

#[tokio::test]
async fn shared_hooks_directory_is_not_modified() {
    let fixture = Fixture::new().await;
    let (bare, _, _) = fixture.with_a_commit("app.git").await;
    let shared = fixture.path("hooks");
    std::fs::create_dir(&shared).unwrap();
    bare.ok(["config", "core.hooksPath", shared.to_str().unwrap()]).await;
    let imported = fixture.import(&bare, &[]);
    assert_eq!(imported["hook_path"], shared.join("post-receive").to_str().unwrap());
    assert_eq!(std::fs::read_dir(&shared).unwrap().count(), 0);
    assert!(!bare.path().join("hooks/post-receive").exists());
}

#[tokio::test]
async fn sha256_repository_is_imported_and_captured() {
    let fixture = Fixture::new().await;
    let path = fixture.path("new.git");
    fixture.world.git.ok(["init", "--quiet", "--bare", "--object-format=sha256", "--", path.to_str().unwrap()]).await;
    fixture.world.git.ok(["init", "--quiet", "--object-format=sha256", "--", "work"]).await;
    let work = fixture.world.git.at(fixture.world.git.path().join("work"));
    work.ok(["remote", "add", "origin", path.to_str().unwrap()]).await;
    let _server = fixture.world.serve();
    fixture.import(&fixture.world.git.at(&path), &[]);
    assert_eq!(fixture.world.json(&["repo", "show", "new"])["object_format"], "sha256");
    let first = work.commit("a", "1").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    assert_eq!(fixture.until_updates("new", 1).await, [("refs/heads/main".into(), "0".repeat(64), first)]);
}
