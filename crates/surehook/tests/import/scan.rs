//! The scan captures ref updates that bypass the hook, and invents none.

use super::support::{Fixture, RefUpdates, zeros};

fn update(name: &str, before: &str, after: &str) -> (String, String, String) {
    (name.to_owned(), before.to_owned(), after.to_owned())
}

/// Sorts by ref, because the updates of one capture are ordered by their reflog times.
fn by_ref(mut steps: RefUpdates) -> RefUpdates {
    steps.sort_by(|one, other| one.0.cmp(&other.0));
    steps
}

#[tokio::test]
async fn fetches_into_mirrors_with_and_without_alternates_are_captured() {
    let fixture = Fixture::new().await;
    let (source, work, first) = fixture.with_a_commit("source.git").await;
    let from = format!("file://{}", source.path().display());
    for (name, options) in [("mirror.git", &["--mirror"][..]), ("borrower.git", &["--mirror", "--reference"])] {
        let path = fixture.path(name);
        let reference: &[&str] = if options.len() > 1 { &[source.path().to_str().unwrap()] } else { &[] };
        let end = [from.as_str(), path.to_str().unwrap()];
        fixture.world.git.ok([&["clone", "--quiet"][..], options, reference, &end].concat()).await;
        fixture.import(&fixture.world.git.at(&path), &[]);
    }
    assert!(fixture.path("borrower.git/objects/info/alternates").exists());
    let _server = fixture.world.serve();
    let second = work.commit("a", "2").await;
    work.ok(["push", "--quiet", "origin", "main", "main:refs/heads/more"]).await;
    work.ok(["push", "--quiet", "origin", ":more", "main:refs/tags/v1"]).await;
    for name in ["mirror", "borrower"] {
        fixture.world.git.at(fixture.path(&format!("{name}.git"))).ok(["remote", "update", "--prune"]).await;
        let updates = fixture.until_updates(name, 2).await;
        let expected = [update("refs/heads/main", &first, &second), update("refs/tags/v1", &zeros(), &second)];
        assert_eq!(by_ref(updates), expected);
        let sql = "SELECT payload FROM outbox_events WHERE aggregate_name = $1";
        for row in fixture.world.sql.query(sql, &[&name]).await.unwrap() {
            let payload: serde_json::Value = serde_json::from_slice(row.get(0)).unwrap();
            assert_eq!(payload["incomplete"], serde_json::json!([]), "{name}");
            assert_eq!(payload["head_commit"]["id"], second.as_str(), "{name}");
        }
    }
}

#[tokio::test]
async fn linked_worktrees_produce_events_only_for_shared_refs() {
    let fixture = Fixture::new().await;
    let (bare, _, first) = fixture.with_a_commit("app.git").await;
    let tree = |name: &str| fixture.world.git.at(fixture.path(name));
    bare.ok(["worktree", "add", "--quiet", "-b", "before", fixture.path("before").to_str().unwrap(), "main"]).await;
    fixture.import(&bare, &[]);
    let _server = fixture.world.serve();
    bare.ok(["worktree", "add", "--quiet", "-b", "topic", fixture.path("topic").to_str().unwrap(), "main"]).await;
    let mut expected = vec![update("refs/heads/topic", &zeros(), &first)];
    assert_eq!(fixture.until_updates("app", 1).await, expected);
    // A worktree's HEAD, bisection refs and detached commits are not shared refs.
    let second = tree("topic").commit("b", "2").await;
    tree("topic").ok(["bisect", "start", "HEAD", &first]).await;
    tree("topic").ok(["bisect", "reset"]).await;
    tree("topic").ok(["update-ref", "refs/worktree/mine", &first]).await;
    tree("topic").ok(["checkout", "--quiet", "--detach"]).await;
    tree("topic").commit("b", "3").await;
    tree("topic").ok(["checkout", "--quiet", "topic"]).await;
    let third = tree("before").commit("c", "1").await;
    let updates = fixture.until_updates("app", 3).await;
    expected.extend([update("refs/heads/before", &first, &third), update("refs/heads/topic", &first, &second)]);
    assert_eq!(updates[0], expected[0]);
    assert_eq!(by_ref(updates[1..].to_vec()), expected[1..]);
    bare.ok(["worktree", "remove", "--force", "topic"]).await;
    bare.ok(["branch", "-D", "topic"]).await;
    expected.push(update("refs/heads/topic", &second, &zeros()));
    let updates = fixture.until_updates("app", 4).await;
    assert_eq!(updates[3], expected[3]);
    assert_eq!(updates.len(), 4);
}

#[tokio::test]
async fn stale_locks_are_reported_and_kept() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    fixture.import(&bare, &[]);
    let _server = fixture.world.serve();
    let lock = bare.path().join("refs/heads/other.lock");
    std::fs::File::create(&lock).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    let second = work.commit("a", "2").await;
    work.ok(["push", "--quiet", "origin", "main"]).await;
    assert_eq!(fixture.until_updates("app", 1).await, [update("refs/heads/main", &first, &second)]);
    let report = || {
        let output = fixture.world.command(&fixture.world.database_url, &["doctor", "--json"]).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "a stale lock makes pushes fail");
        String::from_utf8(output.stdout).unwrap()
    };
    let doctor = report();
    assert!(doctor.contains("other.lock") && doctor.contains("never in watched ones"), "{doctor}");
    assert!(lock.exists());
    // The import added no maintenance settings and no lock file.
    assert!(!bare.path().join("surehook.lock").exists());
    assert!(!bare.run(["config", "--local", "gc.auto"]).await.status.success());
    // `doctor` also reports a required setting that was reverted.
    bare.ok(["config", "core.logAllRefUpdates", "false"]).await;
    assert!(report().contains("does not log every change"));
}

#[tokio::test]
async fn imported_repository_is_served_over_http_by_its_owner() {
    let fixture = Fixture::new().await;
    let (bare, work, first) = fixture.with_a_commit("app.git").await;
    fixture.import(&bare, &[]);
    let server = fixture.world.serve();
    let token = fixture.world.json(&["token", "create", "--push", "app"])["token"].as_str().unwrap().to_owned();
    let url = format!("http://ada:{token}@{}/app.git", server.address);
    let second = work.commit("a", "2").await;
    work.ok(["push", "--quiet", &url, "main"]).await;
    // The push was acknowledged, so its event is committed.
    assert_eq!(fixture.updates("app").await, [update("refs/heads/main", &first, &second)]);
    assert_eq!(fixture.world.git.clone(&url, "clone").await.ok(["rev-parse", "HEAD"]).await, second);
    assert!(!bare.path().join("surehook.lock").exists());
}
