//! Each ref update produces one event, in order. Rejected updates produce none.

use std::sync::atomic::Ordering;
use surehook_capture::capture::scan;

use surehook_capture::capture::capturer::Baseline;

use super::support::{Event, World, ZEROS, update, write_hook};

#[tokio::test]
async fn push_produces_one_event_and_a_second_capture_none() {
    let world = World::new().await;
    let repo = world.repository("team/app").await;
    let (_, commit) = world.seeded(&repo).await;
    world.record_push(&repo, &[("refs/heads/main", &commit)], "ci.skip").await;
    let captured = world.capture(&repo).await;
    assert_eq!((captured.events, captured.last_sequence), (1, Some(1)));
    assert_eq!(world.capture(&repo).await.events, 0);
    let events = world.events(&repo).await;
    let body = &events[0].body;
    assert_eq!(events[0].update(), update("refs/heads/main", ZEROS, &commit));
    assert_eq!(body["created"], true);
    assert_eq!(body["reconstructed"], false);
    assert_eq!(body["pusher"]["name"], "ada");
    assert_eq!(body["push_options"][0], "ci.skip");
    assert_eq!(body["repository"]["name"], "team/app");
    assert_eq!(body["repository"]["default_branch"], "main");
    assert_eq!(events[0].commits(), [&commit]);
    let row = world.row(&repo).await;
    assert_eq!(row.last_commit_sha.as_deref(), Some(commit.as_str()));
    assert_eq!(row.last_sequence, 1);
    assert!(row.last_pushed_at.is_some());
    assert_eq!(world.wakes.load(Ordering::SeqCst), 1);
    assert!(repo.path.join("surehook-highwater").exists());
}

#[tokio::test]
async fn push_options_apply_only_to_the_refs_of_their_push() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    world.capture(&repo).await;
    let (mine, theirs) = (work.commit("file", "mine").await, work.commit("file", "theirs").await);
    work.ok(["push", "--quiet", "origin", &format!("{mine}:refs/heads/a"), &format!("{theirs}:refs/heads/b")]).await;
    world.record_push(&repo, &[("refs/heads/a", &mine)], "ci.skip").await;
    assert_eq!(world.capture(&repo).await.events, 2);
    for event in &world.events(&repo).await[1..] {
        let is_mine = event.body["after"] == mine.as_str();
        assert_eq!(event.body["push_options"].as_array().unwrap().len(), usize::from(is_mine), "{}", event.body);
    }
}

#[tokio::test]
async fn pusher_comes_from_the_reflog_without_a_push_record() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    world.seeded(&repo).await;
    world.capture(&repo).await;
    assert_eq!(world.events(&repo).await[0].body["pusher"]["name"], "Ada Example");
}

#[tokio::test]
async fn rejected_ref_updates_produce_no_events() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, first) = world.seeded(&repo).await;
    world.capture(&repo).await;
    write_hook(&repo, "update", r#"case "$1" in *bad*) exit 1;; esac"#);
    let second = work.commit("file", "two").await;
    assert!(!work.run(["push", "origin", "HEAD:refs/heads/good", "HEAD:refs/heads/bad"]).await.status.success());
    assert!(
        !work
            .run(["push", "--atomic", "origin", "HEAD:refs/heads/good2", "HEAD:refs/heads/bad"])
            .await
            .status
            .success()
    );
    // Stale: another clone has moved main meanwhile.
    let other = world.clone_of(&repo, "other").await;
    let theirs = other.commit("other", "x").await;
    other.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    assert!(!work.run(["push", "origin", "HEAD:refs/heads/main"]).await.status.success());
    world.capture(&repo).await;
    let mut updates = world.updates(&repo).await;
    updates.sort();
    assert_eq!(
        updates,
        [
            update("refs/heads/good", ZEROS, &second),
            update("refs/heads/main", ZEROS, &first),
            update("refs/heads/main", &first, &theirs),
        ]
    );
}

#[tokio::test]
async fn racing_pushes_to_one_ref_produce_one_event() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (one, first) = world.seeded(&repo).await;
    let two = world.clone_of(&repo, "two").await;
    let (mine, theirs) = (one.commit("a", "a").await, two.commit("b", "b").await);
    let push = ["push", "--quiet", "origin", "HEAD:refs/heads/main"];
    let (a, b) = tokio::join!(one.run(push), two.run(push));
    assert!(a.status.success() != b.status.success());
    world.capture(&repo).await;
    let winner = if a.status.success() { mine } else { theirs };
    assert_eq!(
        world.updates(&repo).await,
        [update("refs/heads/main", ZEROS, &first), update("refs/heads/main", &first, &winner)]
    );
}

#[tokio::test]
async fn ref_updates_between_captures_each_produce_an_event() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, a) = world.seeded(&repo).await;
    world.capture(&repo).await;
    let b = work.commit("file", "two").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    let bare = world.bare(&repo);
    // The ref returns to its last captured value.
    bare.ok(["update-ref", "refs/heads/main", &a]).await;
    assert_eq!(world.capture(&repo).await.events, 2);
    // Deleted and recreated: git has discarded the first reflog.
    bare.ok(["update-ref", "-d", "refs/heads/main"]).await;
    bare.ok(["update-ref", "refs/heads/main", &b]).await;
    bare.ok(["update-ref", "refs/heads/main", &a]).await;
    assert_eq!(world.capture(&repo).await.events, 3);
    assert_eq!(world.capture(&repo).await.events, 0);
    let main = "refs/heads/main";
    let expected = [(ZEROS, &a), (&a, &b), (&b, &a), (&a, &ZEROS.to_owned()), (ZEROS, &b), (&b, &a)];
    let expected = expected.map(|(before, after)| update(main, before, after));
    assert_eq!(world.updates(&repo).await, expected);
    let marks: Vec<_> = world.events(&repo).await.iter().map(|event| event.body["reconstructed"] == true).collect();
    assert_eq!(marks, [false, false, false, true, false, false]);
}

#[tokio::test]
async fn maintenance_between_ref_updates_produces_no_extra_events() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, a) = world.seeded(&repo).await;
    let bare = world.bare(&repo);
    world.capture(&repo).await;
    bare.ok(["pack-refs", "--all", "--prune"]).await;
    assert_eq!(world.capture(&repo).await.events, 0);
    let b = work.commit("file", "two").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    // Removing the oldest entry invalidates the cursor's offset.
    bare.ok(["reflog", "delete", "refs/heads/main@{1}"]).await;
    bare.ok(["gc", "--quiet", "--prune=now"]).await;
    assert_eq!(world.capture(&repo).await.events, 1);
    let c = work.commit("file", "three").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    bare.ok(["reflog", "expire", "--expire=all", "--all"]).await;
    bare.ok(["pack-refs", "--all"]).await;
    assert_eq!(world.capture(&repo).await.events, 1);
    for _ in 0..2 {
        assert_eq!(world.capture(&repo).await.events, 0);
    }
    let main = "refs/heads/main";
    assert_eq!(world.updates(&repo).await, [update(main, ZEROS, &a), update(main, &a, &b), update(main, &b, &c)]);
}

#[tokio::test]
async fn pruned_reflog_does_not_repeat_earlier_events() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, a) = world.seeded(&repo).await;
    let b = work.commit("file", "two").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    world.capture(&repo).await;
    let bare = world.bare(&repo);
    // The cursor's entry names an unreachable commit, so it expires. The creation entry stays.
    bare.ok(["update-ref", "refs/heads/main", &a]).await;
    bare.ok(["reflog", "expire", "--expire-unreachable=now", "--expire=never", "--all"]).await;
    assert_eq!(world.capture(&repo).await.events, 1);
    let last = world.events(&repo).await.pop().unwrap();
    assert_eq!(last.update(), update("refs/heads/main", &b, &a));
    assert_eq!((last.body["forced"].as_bool(), last.body["reconstructed"].as_bool()), (Some(true), Some(true)));
    assert_eq!(world.capture(&repo).await.events, 0);
}

#[tokio::test]
async fn renamed_and_symbolic_branches_produce_creations_and_deletions() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, a) = world.seeded(&repo).await;
    let bare = world.bare(&repo);
    bare.ok(["branch", "old", "main"]).await;
    world.capture(&repo).await;
    let before = world.updates(&repo).await.len();
    bare.ok(["branch", "-m", "old", "new"]).await;
    world.capture(&repo).await;
    assert_eq!(
        world.updates(&repo).await[before..],
        [update("refs/heads/new", ZEROS, &a), update("refs/heads/old", &a, ZEROS)]
    );
    let events = world.events(&repo).await;
    assert_eq!(events[before].commits(), Vec::<&str>::new(), "a renamed branch brings no commits");
    bare.ok(["symbolic-ref", "refs/heads/new", "refs/heads/main"]).await;
    let b = work.commit("file", "two").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/new"]).await;
    world.capture(&repo).await;
    let mut recorded = world.updates(&repo).await.split_off(before + 2);
    recorded.sort();
    assert_eq!(recorded, [update("refs/heads/main", &a, &b), update("refs/heads/new", &a, ZEROS)]);
    bare.ok(["symbolic-ref", "--delete", "refs/heads/new"]).await;
    bare.ok(["update-ref", "refs/heads/new", &a]).await;
    world.capture(&repo).await;
    let recorded = world.updates(&repo).await.split_off(before + 4);
    assert_eq!(recorded.last().unwrap().2, a);
    assert_eq!(world.capture(&repo).await.events, 0);
}

#[tokio::test]
async fn non_utf8_ref_name_is_also_sent_as_base64() {
    use std::os::unix::ffi::OsStrExt;
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, a) = world.seeded(&repo).await;
    let name = std::ffi::OsStr::from_bytes(b"HEAD:refs/heads/caf\xe9");
    work.ok(["push".as_ref(), "--quiet".as_ref(), "origin".as_ref(), name]).await;
    assert_eq!(world.capture(&repo).await.events, 2);
    let events = world.events(&repo).await;
    let event = events.iter().find(|event| event.body.get("ref_base64").is_some()).unwrap();
    assert_eq!(event.update(), update("refs/heads/caf\u{fffd}", ZEROS, &a));
    assert_eq!(event.body["ref_base64"], "cmVmcy9oZWFkcy9jYWbp");
}

#[tokio::test]
async fn branch_deletions_have_a_zero_after_id() {
    for format in ["sha1", "sha256"] {
        let world = World::new().await;
        let repo = world.repository_of("app", format).await;
        let work = world.git.init(&format!("work-{format}")).await;
        std::fs::remove_dir_all(work.path().join(".git")).unwrap();
        work.ok(["init", "--quiet", &format!("--object-format={format}")]).await;
        let a = work.commit("file", "one").await;
        let url = format!("file://{}", repo.path.display());
        work.ok(["push", "--quiet", &url, "HEAD:refs/heads/main", "HEAD:refs/heads/side"]).await;
        world.capture(&repo).await;
        let bare = world.bare(&repo);
        bare.ok(["config", "receive.denyDeleteCurrent", "ignore"]).await;
        work.ok(["push", "--quiet", &url, ":refs/heads/side", ":refs/heads/main"]).await;
        assert_eq!(world.capture(&repo).await.events, 2);
        let events = world.events(&repo).await;
        let zeros = "0".repeat(a.len());
        for event in &events[2..] {
            assert_eq!((event.text("before"), event.text("after")), (a.as_str(), zeros.as_str()));
            assert_eq!(event.body["deleted"], true);
            assert_eq!(event.body["reconstructed"], false);
            assert_eq!(event.body["head_commit"], serde_json::Value::Null);
            assert_eq!(event.commits(), Vec::<&str>::new());
            assert_eq!(event.body["incomplete"], serde_json::json!([]));
        }
        assert_eq!(world.row(&repo).await.last_commit_sha, Some(a));
    }
}

#[tokio::test]
async fn push_of_a_hundred_branches_gets_consecutive_sequence_numbers() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    let refs: Vec<String> = (0..100).map(|number| format!("HEAD:refs/heads/b{number}")).collect();
    let arguments = ["push", "--quiet", "origin"].into_iter().chain(refs.iter().map(String::as_str));
    work.ok(arguments).await;
    assert_eq!(world.capture(&repo).await.events, 101);
    assert_eq!(world.events(&repo).await.len(), 101);
}

#[tokio::test]
async fn baseline_produces_events_only_on_request() {
    let world = World::new().await;
    for (name, baseline, expected) in [("silent", Baseline::Silent, 0), ("sent", Baseline::Told, 1)] {
        let repo = world.repository(name).await;
        let (work, a) = world.seeded(&repo).await;
        world.bare(&repo).ok(["update-ref", "-d", "refs/heads/main"]).await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        assert_eq!(world.capturer.baseline(repo.id, baseline).await.unwrap(), 1);
        assert_eq!(world.capturer.baseline(repo.id, baseline).await.unwrap(), 0);
        assert_eq!(world.capture(&repo).await.events, expected);
        let b = work.commit("file", "two").await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        assert_eq!(world.capture(&repo).await.events, 1);
        let updates = world.updates(&repo).await;
        assert_eq!(*updates.last().unwrap(), update("refs/heads/main", &a, &b));
    }
}

#[tokio::test]
async fn every_matching_endpoint_gets_a_delivery() {
    let world = World::new().await;
    let repo = world.repository("team/app").await;
    world.seeded(&repo).await;
    world.capture(&repo).await;
    let count = "SELECT count(*) FROM outbox_deliveries";
    assert_eq!(world.client.query_one(count, &[]).await.unwrap().get::<_, i64>(0), 0);
    world
        .execute(
            "INSERT INTO endpoints (name, url, secret, aggregate_group) VALUES ('one', 'http://x/', 's', 'team'), ('other', 'http://x/', 's', 'ops');
             INSERT INTO endpoints (name, url, secret) VALUES ('all', 'http://x/', 's')",
        )
        .await;
    world.bare(&repo).ok(["branch", "side", "main"]).await;
    world.capture(&repo).await;
    assert_eq!(world.client.query_one(count, &[]).await.unwrap().get::<_, i64>(0), 2);
    let scanned = scan::list(&world.capturer, world.storage_id).await.unwrap();
    assert_eq!(scanned.len(), 1);
    assert_eq!(scan::capture_if_changed(&world.capturer, &scanned[0]).await.unwrap().events, 0);
    let events: Vec<Event> = world.events(&repo).await;
    assert_eq!(events.len(), 2);
}
