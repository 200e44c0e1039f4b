//! Faults delay an event or set one ref aside, but never lose, repeat or invent an event.

use std::collections::BTreeSet;
use std::time::Duration;

use surehook_capture::capture::capturer::{CaptureError, Captured, Capturer};
use surehook_capture::payload::native::event_id;
use surehook_store::repositories::{RepositoryState, recapture};
use surehook_testkit::{DEADLINE, eventually};

use super::support::{World, ZEROS, update};

fn must_be_send<T: Send>(value: T) -> T {
    value
}

#[tokio::test]
async fn rolled_back_capture_is_repeated_with_the_same_event_id() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (_, a) = world.seeded(&repo).await;
    world
        .execute(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no' USING ERRCODE = '57014'; END $$;
             CREATE CONSTRAINT TRIGGER refuse AFTER UPDATE OF last_sequence ON repositories DEFERRABLE INITIALLY DEFERRED
             FOR EACH ROW EXECUTE FUNCTION refuse()",
        )
        .await;
    let error = must_be_send(world.capturer.capture(repo.id)).await.unwrap_err();
    assert!(matches!(error, CaptureError::Database(_)), "{error}");
    assert_eq!(world.events(&repo).await.len(), 0);
    assert_eq!(world.row(&repo).await.last_sequence, 0);
    world.execute("DROP TRIGGER refuse ON repositories").await;
    assert_eq!(world.capture(&repo).await.events, 1);
    let after = gix::ObjectId::from_hex(a.as_bytes()).unwrap();
    let expected = event_id(repo.id, b"refs/heads/main", 1, after.kind().null(), after);
    assert_eq!(world.events(&repo).await[0].id, expected);
}

#[tokio::test]
async fn cancelled_captures_lose_no_ref_update() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    for round in 0..12_u64 {
        work.commit("file", &round.to_string()).await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        let capture = world.capturer.capture(repo.id);
        let _ = tokio::time::timeout(Duration::from_millis(round * 2), capture).await;
    }
    world.capture(&repo).await;
    let updates = world.updates(&repo).await;
    assert_eq!(updates.len(), 13);
    assert!(updates.windows(2).all(|pair| pair[0].2 == pair[1].1), "{updates:?}");
}

#[tokio::test]
async fn concurrent_captures_record_each_ref_update_once() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    let other = world.another_capturer();
    let mut recorded = 0;
    for round in 0..5 {
        work.commit("file", &round.to_string()).await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main", &format!("HEAD:refs/heads/b{round}")]).await;
        let capture = async |capturer: &Capturer| capturer.capture(repo.id).await.unwrap();
        let (a, b, c): (Captured, Captured, Captured) =
            tokio::join!(capture(&world.capturer), capture(&other), capture(&other));
        // Calls that shared a run have the same outcome.
        recorded += a.events + b.events.max(c.events);
    }
    let updates = world.updates(&repo).await;
    assert_eq!(updates.len(), 11);
    assert!(recorded >= 11, "{recorded}");
    let main: Vec<_> = updates.iter().filter(|update| update.0 == "refs/heads/main").collect();
    assert!(main.windows(2).all(|pair| pair[0].2 == pair[1].1));
    assert_eq!(world.row(&repo).await.last_sequence, 11);
}

#[tokio::test]
async fn restored_database_recaptures_with_the_same_ids_in_a_new_epoch() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, a) = world.seeded(&repo).await;
    world.capture(&repo).await;
    world
        .execute("CREATE TABLE refs_then AS TABLE repository_refs; CREATE TABLE repositories_then AS TABLE repositories; CREATE TABLE events_then AS TABLE outbox_events")
        .await;
    let mut last = a;
    for text in ["two", "three"] {
        let next = work.commit("file", text).await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        world.capture(&repo).await;
        last = next;
    }
    let before = world.events(&repo).await;
    world
        .execute(
            "DELETE FROM outbox_events; INSERT INTO outbox_events SELECT * FROM events_then;
             UPDATE repository_refs AS r SET value = t.value, seq = t.seq, log_offset = t.log_offset, log_line_hash = t.log_line_hash, log_birth_hash = t.log_birth_hash
               FROM refs_then AS t WHERE t.ref = r.ref;
             UPDATE repositories AS r SET last_sequence = t.last_sequence FROM repositories_then AS t",
        )
        .await;
    assert_eq!(world.capture(&repo).await.events, 2);
    let after = world.events(&repo).await;
    assert_eq!(
        after.iter().map(|event| event.id).collect::<Vec<_>>(),
        before.iter().map(|event| event.id).collect::<Vec<_>>()
    );
    assert_ne!(after[2].text("sequence_epoch"), before[2].text("sequence_epoch"));
    assert_eq!(after[1].text("sequence_epoch"), after[2].text("sequence_epoch"));
    assert_eq!(world.row(&repo).await.last_commit_sha, Some(last));
    // The new epoch lasts: the mark beside the refs belongs to it now.
    work.commit("file", "four").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    world.capture(&repo).await;
    let newest = world.events(&repo).await;
    assert_eq!(newest[3].text("sequence_epoch"), newest[2].text("sequence_epoch"));
}

#[tokio::test]
async fn a_restore_starts_one_new_epoch_although_no_mark_is_ahead_of_the_database() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    world.capture(&repo).await;

    recapture::begin(&world.database).await.unwrap();
    for text in ["two", "three"] {
        work.commit("file", text).await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        world.capture(&repo).await;
    }

    let events = world.events(&repo).await;
    assert_ne!(events[0].text("sequence_epoch"), events[1].text("sequence_epoch"));
    assert_eq!(events[1].text("sequence_epoch"), events[2].text("sequence_epoch"));
}

#[tokio::test]
async fn ref_rejected_by_the_database_does_not_block_other_refs() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, a) = world.seeded(&repo).await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/bad", "HEAD:refs/heads/good"]).await;
    world
        .execute(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                 IF NEW.set_aside IS NULL AND NEW.ref = 'refs/heads/bad' THEN RAISE 'not this one'; END IF; RETURN NEW; END $$;
             CREATE TRIGGER refuse BEFORE INSERT OR UPDATE ON repository_refs FOR EACH ROW EXECUTE FUNCTION refuse()",
        )
        .await;
    let captured = world.capture(&repo).await;
    assert_eq!((captured.events, captured.set_aside), (2, 1));
    let reason = "SELECT set_aside FROM repository_refs WHERE set_aside IS NOT NULL";
    assert!(world.client.query_one(reason, &[]).await.unwrap().get::<_, String>(0).contains("not this one"));
    work.commit("file", "two").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/good"]).await;
    let captured = world.capture(&repo).await;
    assert_eq!((captured.events, captured.set_aside), (1, 1));
    world.execute("DROP TRIGGER refuse ON repository_refs").await;
    assert_eq!(world.capture(&repo).await.events, 1);
    assert_eq!(world.updates(&repo).await[3], update("refs/heads/bad", ZEROS, &a));
    assert!(world.client.query_opt(reason, &[]).await.unwrap().is_none());
}

fn twenty_branches() -> Vec<String> {
    (0..20).map(|number| format!("refs/heads/b{number}")).collect()
}

/// Arguments that push `source` to all these refs. An empty source deletes them.
fn push_of(names: &[String], source: &str) -> Vec<String> {
    let refs = names.iter().map(|name| format!("{source}:{name}"));
    ["push", "--quiet", "origin"].map(String::from).into_iter().chain(refs).collect()
}

#[tokio::test]
async fn a_mass_disappearance_is_held_until_it_is_confirmed() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    let names = twenty_branches();
    let push = |source: &str| push_of(&names, source);
    work.ok(push("HEAD")).await;
    world.capture(&repo).await;
    work.ok(push("")).await;
    let held = world.capturer.capture(repo.id).await.unwrap_err();
    assert!(matches!(held, CaptureError::Held(_)), "{held}");
    let row = world.row(&repo).await;
    assert_eq!(
        (row.state, row.state_reason.as_deref()),
        (RepositoryState::Held, Some("20 of 21 refs disappeared at once"))
    );
    assert_eq!(world.events(&repo).await.len(), 21);
    // They come back: nothing has happened.
    work.ok(push("HEAD")).await;
    world.capture(&repo).await;
    assert_eq!(world.row(&repo).await.state, RepositoryState::Active);
    work.ok(push("")).await;
    world.capturer.capture(repo.id).await.unwrap_err();
    assert_eq!(world.capturer.confirm_held(repo.id).await.unwrap().events, 20);
    assert_eq!(world.row(&repo).await.state, RepositoryState::Active);
}

/// The server that accepted the push was killed before it could capture it.
#[tokio::test]
async fn mass_deletion_by_a_recorded_push_needs_no_confirmation() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, commit) = world.seeded(&repo).await;
    let names = twenty_branches();
    let push = |source: &str| push_of(&names, source);
    work.ok(push("HEAD")).await;
    world.capture(&repo).await;
    let updates: Vec<(&str, &str)> = names.iter().map(|name| (name.as_str(), ZEROS)).collect();
    world.record_push(&repo, &updates, "note=cleanup").await;
    work.ok(push("")).await;
    assert_eq!(world.another_capturer().capture(repo.id).await.unwrap().events, 20);
    for event in &world.events(&repo).await[21..] {
        assert_eq!((event.text("before"), event.text("after")), (commit.as_str(), ZEROS));
        assert_eq!(
            (&event.body["pusher"]["name"], &event.body["push_options"][0]),
            (&"ada".into(), &"note=cleanup".into())
        );
    }
}

#[tokio::test]
async fn missing_or_replaced_directory_produces_no_events() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    world.capture(&repo).await;
    work.commit("file", "two").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
    let moved = repo.path.with_extension("away");
    let assert_unavailable = async |what: &str| {
        let error = world.capturer.capture(repo.id).await.unwrap_err();
        assert!(matches!(error, CaptureError::Unavailable(_)), "{what}: {error}");
        let row = world.row(&repo).await;
        assert_eq!(row.state, RepositoryState::Unavailable, "{what}");
        assert!(row.state_reason.is_some());
        assert_eq!(world.events(&repo).await.len(), 1, "{what}");
    };
    std::fs::rename(&repo.path, &moved).unwrap();
    assert_unavailable("missing").await;
    std::fs::create_dir(&repo.path).unwrap();
    assert_unavailable("empty").await;
    std::fs::remove_dir(&repo.path).unwrap();
    world.git.ok(["init", "--quiet", "--bare", "--", repo.path.to_str().unwrap()]).await;
    assert_unavailable("another without an id").await;
    world.bare(&repo).ok(["config", "surehook.repositoryId", &uuid::Uuid::new_v4().to_string()]).await;
    assert_unavailable("another with an id").await;
    std::fs::remove_dir_all(&repo.path).unwrap();
    std::fs::rename(&moved, &repo.path).unwrap();
    assert_eq!(world.capture(&repo).await.events, 1);
    assert_eq!(world.row(&repo).await.state, RepositoryState::Active);
}

#[tokio::test]
async fn unreadable_ref_is_reported_and_other_refs_are_captured() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/torn"]).await;
    world.capture(&repo).await;
    std::fs::write(repo.path.join("refs/heads/torn"), "").unwrap();
    world.bare(&repo).ok(["update-ref", "refs/heads/side", "refs/heads/main"]).await;
    let captured = world.capture(&repo).await;
    assert_eq!((captured.events, captured.unknown.len()), (1, 1));
    assert_eq!(world.events(&repo).await.len(), 3);
}

#[tokio::test]
async fn capture_waits_for_a_locked_repository_row() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    world.seeded(&repo).await;
    world.execute("BEGIN").await;
    world.client.execute("SELECT FROM repositories WHERE repository_id = $1 FOR UPDATE", &[&repo.id]).await.unwrap();
    let capture = world.capturer.capture(repo.id);
    tokio::pin!(capture);
    let blocked = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
    let waiting = eventually(DEADLINE, async || world.client.query(blocked, &[]).await.unwrap().pop());
    tokio::select! {
        outcome = capture.as_mut() => panic!("the capture did not wait: {:?}", outcome.err()),
        _ = waiting => {}
    }
    world.execute("COMMIT").await;
    assert_eq!(capture.await.unwrap().events, 1);
}

#[tokio::test]
async fn pushes_during_continuous_captures_are_each_recorded_once() {
    let world = World::new().await;
    let repo = world.repository("app").await;
    let (work, _) = world.seeded(&repo).await;
    let pushing = async {
        for round in 0..10 {
            work.commit("file", &round.to_string()).await;
            work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
            if round % 5 == 0 {
                world.bare(&repo).ok(["pack-refs", "--all"]).await;
            }
        }
    };
    tokio::pin!(pushing);
    loop {
        tokio::select! {
            () = &mut pushing => break,
            outcome = world.capturer.capture(repo.id) => { outcome.unwrap(); }
        }
    }
    world.capture(&repo).await;
    let updates = world.updates(&repo).await;
    assert_eq!(updates.len(), 11);
    assert!(updates.windows(2).all(|pair| pair[0].2 == pair[1].1));
    assert_eq!(updates.iter().map(|update| &update.2).collect::<BTreeSet<_>>().len(), 11);
}
