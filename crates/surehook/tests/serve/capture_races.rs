//! Races between pushes, deletions, crashes and restores that the capture model found, reproduced against the server.

use std::path::PathBuf;
use std::time::Duration;

use serde_json::Value;
use surehook_testkit::eventually;
use surehook_testkit::git::Checkout;

use crate::world::{DEADLINE, Running, World, script};

/// How long a push that must wait is given to finish, wrongly, instead.
const BLOCKED_FOR: Duration = Duration::from_secs(2);

/// Without frequent scans, so that only pushes trigger a capture.
fn serve(world: &World) -> Running {
    world.start_with(&world.database_url, &["serve", "--listen", "127.0.0.1:0"])
}

/// A server, and a checkout whose only commit is pushed to `main` and `topic`.
async fn setup(world: &World) -> (Running, Checkout<'_>) {
    let server = serve(world);
    let work = world.checkout(&world.repository(&server, "app")).await;
    work.commit("file", "one").await;
    work.ok(["push", "origin", "main", "main:topic"]).await;
    (server, work)
}

async fn restart(world: &World, server: Running, work: &Checkout<'_>) -> Running {
    let old_address = server.address.clone();
    drop(server);
    let server = serve(world);
    let url = work.ok(["remote", "get-url", "origin"]).await.replace(&old_address, &server.address);
    work.ok(["remote", "set-url", "origin", &url]).await;
    server
}

fn git_dir(world: &World) -> PathBuf {
    world.data().join("repositories/app.git")
}

async fn events(world: &World) -> Vec<Value> {
    let rows = world.sql.query("SELECT payload FROM outbox_events WHERE event_type = 'RepositoryPushed'", &[]).await;
    let mut events: Vec<Value> = rows.unwrap().iter().map(|row| serde_json::from_slice(row.get(0)).unwrap()).collect();
    events.sort_by_key(|event| event["sequence"].as_i64());
    events
}

async fn changes_of_topic(world: &World) -> Vec<&'static str> {
    let change =
        |event: &Value| ["created", "deleted"].into_iter().find(|flag| event[flag] == true).unwrap_or("updated");
    events(world).await.iter().filter(|event| event["ref"] == "refs/heads/topic").map(change).collect()
}

/// Starts deleting `topic`. Git waits in a hook for as long as the returned file exists.
async fn begin_deletion(world: &World, work: &Checkout<'_>) -> (tokio::process::Child, PathBuf) {
    let (hooks, paused) = (git_dir(world).join("hooks"), git_dir(world).join("paused"));
    std::fs::create_dir_all(&hooks).unwrap();
    let hook = "#!/bin/sh\ngrep -q ' 00* ' || exit 0\n: >paused\nwhile [ -e paused ]; do sleep 0.05; done\n";
    script(&hooks, "pre-receive", hook);
    let mut command = work.command(["push", "origin", ":topic"]);
    let deletion = command.stderr(std::process::Stdio::null()).spawn().unwrap();
    eventually(DEADLINE, async || paused.exists().then_some(())).await;
    (deletion, paused)
}

#[tokio::test]
async fn a_ref_cannot_move_while_it_is_being_deleted() {
    for kill_server in [false, true] {
        let world = World::new().await;
        let (server, work) = setup(&world).await;
        let (mut deletion, paused) = begin_deletion(&world, &work).await;
        let _server = if kill_server { restart(&world, server, &work).await } else { server };
        work.commit("file", "two").await;
        // Other refs are not held up.
        work.ok(["push", "origin", "main"]).await;
        let mut update = Box::pin(work.run(["push", "origin", "main:topic"]));
        assert!(tokio::time::timeout(BLOCKED_FOR, &mut update).await.is_err(), "the update overtook the deletion");
        std::fs::remove_file(paused).unwrap();
        update.await;
        assert_eq!(deletion.wait().await.unwrap().success(), !kill_server);
        work.ok(["push", "origin", "main:topic"]).await;
        assert_eq!(changes_of_topic(&world).await, ["created", "deleted", "created"]);
    }
}

#[tokio::test]
async fn a_ref_recreated_with_an_identical_reflog_keeps_both_events() {
    let world = World::new().await;
    let (server, work) = setup(&world).await;
    let git_dir = git_dir(&world);
    std::fs::copy(git_dir.join("logs/refs/heads/topic"), git_dir.join("first-log")).unwrap();
    let (_deletion, paused) = begin_deletion(&world, &work).await;
    let _server = restart(&world, server, &work).await;
    work.ok(["push", "origin", "main:caught-up"]).await;
    // The orphaned git deletes the ref, and no server captures that.
    std::fs::remove_file(paused).unwrap();
    eventually(DEADLINE, async || (!git_dir.join("refs/heads/topic").exists()).then_some(())).await;
    // As if the ref were created again within the same second.
    script(
        &git_dir.join("hooks"),
        "post-receive",
        "#!/bin/sh\ngrep -q '^00* ' && cp first-log logs/refs/heads/topic\n",
    );
    work.ok(["push", "origin", "main:topic"]).await;
    assert_eq!(changes_of_topic(&world).await, ["created", "deleted", "created"]);
}

#[tokio::test]
async fn a_ref_with_uncaptured_updates_cannot_be_deleted() {
    let world = World::new().await;
    let (_server, work) = setup(&world).await;
    let refuse = "ALTER TABLE repository_refs ADD CONSTRAINT refuse CHECK (ref <> 'refs/heads/topic' OR seq < 2)";
    world.sql.batch_execute(refuse).await.unwrap();
    work.commit("file", "two").await;
    work.ok(["push", "origin", "main:topic", "main:other"]).await;
    let deletion = work.run(["push", "origin", ":topic"]).await;
    assert!(!deletion.status.success(), "the deletion erased an update that has no event");
    work.ok(["push", "origin", ":other"]).await;
    world.sql.batch_execute("ALTER TABLE repository_refs DROP CONSTRAINT refuse").await.unwrap();
    work.ok(["push", "origin", ":topic"]).await;
    assert_eq!(changes_of_topic(&world).await, ["created", "updated", "deleted"]);
}

#[tokio::test]
async fn a_restore_after_a_commit_without_its_mark_reuses_no_number() {
    let world = World::new().await;
    let (_server, work) = setup(&world).await;
    let mark = git_dir(&world).join("surehook-highwater");
    let old_mark = std::fs::read(&mark).unwrap();
    work.ok(["push", "origin", "main:lost"]).await;
    let lost = events(&world).await.pop().unwrap();
    // The state after a crash right behind the commit, followed by a restore.
    std::fs::write(&mark, old_mark).unwrap();
    world.git.at(git_dir(&world)).ok(["update-ref", "-d", "refs/heads/lost"]).await;
    let restore = "DELETE FROM outbox_events; DELETE FROM repository_refs WHERE ref = 'refs/heads/lost';
                   UPDATE repositories SET last_sequence = 2";
    world.sql.batch_execute(restore).await.unwrap();
    work.ok(["push", "origin", "main:next"]).await;
    let next = events(&world).await.pop().unwrap();
    assert_eq!(next["sequence"], lost["sequence"]);
    assert_ne!(next["sequence_epoch"], lost["sequence_epoch"]);
}

#[tokio::test]
async fn a_failed_commit_is_repeated_with_its_numbers_in_the_same_epoch() {
    let world = World::new().await;
    let (_server, work) = setup(&world).await;
    fail_commits(&world).await;
    work.ok(["push", "origin", ":topic"]).await;
    // A deletion has no time in a reflog, so without the reservation it would be numbered after this creation.
    world.git.at(git_dir(&world)).ok(["branch", "later", "main"]).await;
    world.sql.batch_execute("DROP TRIGGER fail ON repositories").await.unwrap();
    work.ok(["push", "origin", "main:last"]).await;
    let events = events(&world).await;
    let refs: Vec<&Value> = events[2..].iter().map(|event| &event["ref"]).collect();
    assert_eq!(refs, ["refs/heads/topic", "refs/heads/later", "refs/heads/last"]);
    assert!(events.iter().all(|event| event["sequence_epoch"] == events[0]["sequence_epoch"]));
}

#[tokio::test]
async fn a_failed_commit_that_cannot_be_repeated_is_not_a_restore() {
    let world = World::new().await;
    let (_server, work) = setup(&world).await;
    fail_commits(&world).await;
    work.ok(["push", "origin", "main:lost"]).await;
    world.git.at(git_dir(&world)).ok(["update-ref", "-d", "refs/heads/lost"]).await;
    world.sql.batch_execute("DROP TRIGGER fail ON repositories").await.unwrap();
    work.ok(["push", "origin", "main:next"]).await;
    let events = events(&world).await;
    assert_ne!(events[2]["sequence_epoch"], events[0]["sequence_epoch"]);
    let restored = world.sql.query("SELECT FROM outbox_restored_aggregates", &[]).await.unwrap();
    assert!(restored.is_empty(), "a 409 response to the new event would count as delivered");
}

#[tokio::test]
async fn a_push_also_captures_the_refs_that_changed_on_disk() {
    let world = World::new().await;
    let (_server, work) = setup(&world).await;
    let bare = world.git.at(git_dir(&world));
    let cases: [(&[&str], usize); 6] = [
        (&["branch direct main"], 1),
        (&["branch -f direct main", "branch -f direct direct@{1}"], 2),
        (&["branch -D direct"], 1),
        (&["branch -f topic main", "pack-refs --all"], 1),
        (&["branch -D topic"], 1),
        (&[], 0),
    ];
    for (commands, updates) in cases {
        let before = events(&world).await.len();
        for command in commands {
            bare.ok(command.split(' ')).await;
        }
        work.commit("file", &before.to_string()).await;
        work.ok(["push", "origin", "main"]).await;
        assert_eq!(events(&world).await.len(), before + updates + 1, "{commands:?}");
    }
    // A new branch is still compared with the refs that did not change.
    work.ok(["push", "origin", "main~3:refs/tags/old"]).await;
    work.commit("file", "last").await;
    work.ok(["push", "origin", "main:feature"]).await;
    assert_eq!(events(&world).await.pop().unwrap()["total_commits"], 1);
}

/// Makes every capture fail at its commit, after it has written its reservation.
async fn fail_commits(world: &World) {
    let fail = "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE query_canceled; END $$;
                CREATE CONSTRAINT TRIGGER fail AFTER UPDATE OF last_sequence ON repositories
                DEFERRABLE INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fail()";
    world.sql.batch_execute(fail).await.unwrap();
}
