//! Locks and quarantines of killed gits go, unaided; those of gits that are alive stay.

use std::path::Path;

use surehook_testkit::git::Checkout;
use surehook_testkit::{eventually, try_eventually};

use super::{is_root, kill, leftovers, make_old};
use crate::world::{DEADLINE, NEVER, Running, World, descendants};

/// Refs that one push moves: enough for a kill to fall among them.
const REFS: usize = 12;

fn receive_packs(of: u32) -> Vec<u32> {
    let is_one = |pid: &u32| {
        let line = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split(|byte| *byte == 0).nth(1) == Some(b"receive-pack".as_slice())
    };
    descendants(of).into_iter().filter(is_one).collect()
}

/// Starts pushing a new commit to all refs, and returns the commit and the client.
async fn push_all(work: &Checkout<'_>, text: &str) -> (String, tokio::process::Child) {
    let commit = work.commit("file", text).await;
    let mut arguments = vec!["push".to_owned(), "--quiet".into(), "--force".into(), "origin".into()];
    arguments.extend((0..REFS).map(|n| format!("HEAD:refs/heads/b{n}")));
    let mut command = work.command(&arguments);
    command.stderr(std::process::Stdio::piped());
    (commit, command.spawn().unwrap())
}

/// Watches the repository during a push, and returns when something of it can be seen: a quarantine in some rounds, the
/// lock of a ref in others. A push that was faster is fine too.
async fn until_mid_push(bare: &Path, push: &mut tokio::process::Child, round: usize) {
    let wanted = ["incoming-", "heads/b0.lock", "heads/b7.lock", "HEAD.lock", "heads/b11.lock"][round % 5];
    while push.try_wait().unwrap().is_none() {
        if leftovers(bare).iter().any(|path| path.to_string_lossy().contains(wanted)) {
            return;
        }
        tokio::task::yield_now().await;
    }
}

async fn rounds(count: usize) {
    let world = World::new().await;
    let mut server = world.serve();
    let url = world.repository(&server, "app");
    let first_address = server.address.clone();
    let work = world.checkout(&url).await;
    let bare = world.data().join("repositories/app.git");
    let mut left_at_a_kill = 0;
    for round in 0..count {
        let (_, mut push) = push_all(&work, &format!("killed {round}")).await;
        until_mid_push(&bare, &mut push, round).await;
        match round % 4 {
            0 | 2 => kill("KILL", &receive_packs(server.id())),
            1 => kill("TERM", &receive_packs(server.id())),
            _ => {
                let all = descendants(server.id());
                server.signal("KILL");
                kill("KILL", &all);
                server.ended().await;
            }
        }
        push.wait().await.unwrap();
        left_at_a_kill += leftovers(&bare).len();
        if round % 4 == 3 {
            server = world.serve();
            work.ok(["remote", "set-url", "origin", &url.replace(&first_address, &server.address)]).await;
        }
        let (commit, push) = push_all(&work, &format!("after {round}")).await;
        let output = push.wait_with_output().await.unwrap();
        assert!(
            output.status.success(),
            "round {round}: the push after the kill was refused:\n{}\n{}",
            String::from_utf8_lossy(&output.stderr),
            world.log()
        );
        let values = world.git.at(&bare).ok(["rev-parse", "refs/heads/b0", "refs/heads/b11"]).await;
        assert!(values.lines().all(|line| line == commit), "{values}");
        let gone = try_eventually(DEADLINE, async || leftovers(&bare).is_empty().then_some(())).await;
        assert!(gone.is_some(), "round {round}: left after a push: {:?}", leftovers(&bare));
    }
    println!("{left_at_a_kill} locks and quarantines were left by {count} kills");
    assert!(left_at_a_kill > 0, "no kill left anything: the rounds prove nothing");
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn push_succeeds_after_each_of_two_hundred_kills_during_ref_updates() {
    rounds(200).await;
}

fn put_leftovers(bare: &Path) {
    for name in ["refs/heads/main.lock", "packed-refs.lock", "packed-refs.new", "HEAD.lock"] {
        std::fs::write(bare.join(name), "").unwrap();
    }
    for name in ["tmp_objdir-incoming-abcdef", "incoming-abcdef"] {
        std::fs::create_dir_all(bare.join("objects").join(name).join("pack")).unwrap();
    }
}

fn age_leftovers(bare: &Path) {
    for path in leftovers(bare) {
        make_old(&path);
    }
}

#[tokio::test]
async fn stale_locks_are_removed_by_a_push_and_by_maintenance() {
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("maintenance", NEVER);
    let server = world.serve();
    let url = world.repository(&server, "app");
    let bare = world.data().join("repositories/app.git");
    // After the pass at startup, only the push can remove them.
    world.run_loop("maintenance").await;
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    put_leftovers(&bare);
    if !is_root() {
        println!("not root: the leftovers are made old");
        age_leftovers(&bare);
    }
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    assert!(leftovers(&bare).is_empty(), "{:?}", leftovers(&bare));
    // A maintenance pass removes them too, once no git of the push is left.
    put_leftovers(&bare);
    age_leftovers(&bare);
    let gone = try_eventually(DEADLINE, async || {
        world.run_loop("maintenance").await;
        leftovers(&bare).is_empty().then_some(())
    })
    .await;
    assert!(gone.is_some(), "{:?}", leftovers(&bare));
}

/// Makes a transaction of git that moves `refs/heads/foreign` wait, with its locks taken.
fn hold_transactions(bare: &Path) {
    let text = "[ \"$1\" = prepared ] && grep -q refs/heads/foreign && touch \"$GIT_DIR/held\" && \
                while [ -e \"$GIT_DIR/held\" ]; do sleep 0.02; done; exit 0";
    std::fs::create_dir_all(bare.join("hooks")).unwrap();
    crate::world::script(&bare.join("hooks"), "reference-transaction", &format!("#!/bin/sh\n{text}\n"));
}

async fn held(bare: &Path) {
    eventually(DEADLINE, async || bare.join("held").exists().then_some(())).await;
}

async fn foreign_push_keeps_its_lock(
    world: &World,
    server: &Running,
    name: &str,
    start: impl AsyncFn(&Path) -> tokio::process::Child,
) {
    let url = world.repository(server, name);
    let bare = world.data().join(format!("repositories/{name}.git"));
    let work = world.git.init(&format!("work-{name}")).await;
    work.ok(["remote", "add", "origin", &url]).await;
    work.commit("file", "1").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    hold_transactions(&bare);
    let mut foreign = start(&bare).await;
    held(&bare).await;
    let lock = bare.join("refs/heads/foreign.lock");
    assert!(lock.exists(), "{:?}", leftovers(&bare));
    // Even an old lock stays while its git is running.
    make_old(&lock);
    let commit = work.commit("file", "2").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    world.run_loop("maintenance").await;
    assert!(lock.exists(), "the lock of a running git was removed");
    std::fs::remove_file(bare.join("held")).unwrap();
    assert!(foreign.wait().await.unwrap().success());
    let values = world.git.at(&bare).ok(["rev-parse", "main", "foreign"]).await;
    assert_eq!(values.lines().next(), Some(commit.as_str()));
    assert!(leftovers(&bare).is_empty());
    // Without that git, maintenance removes the same lock, so the pass above did examine this repository.
    std::fs::write(&lock, "").unwrap();
    make_old(&lock);
    eventually(DEADLINE, async || {
        world.run_loop("maintenance").await;
        (!lock.exists()).then_some(())
    })
    .await;
}

#[tokio::test]
async fn lock_of_a_running_git_process_is_kept() {
    let mut world = World::new().await;
    world.enable_loop_control();
    let server = world.serve();
    foreign_push_keeps_its_lock(&world, &server, "pushed", async |bare| {
        let work = world.git.init("stranger").await;
        work.commit("strange", "1").await;
        let url = format!("file://{}", bare.display());
        work.command(["push", "--quiet", &url, "HEAD:refs/heads/foreign"]).spawn().unwrap()
    })
    .await;
    foreign_push_keeps_its_lock(&world, &server, "updated", async |bare| {
        let directory = bare.parent().unwrap();
        world
            .git
            .at(directory)
            .command(["--git-dir=updated.git", "update-ref", "refs/heads/foreign", "main"])
            .spawn()
            .unwrap()
    })
    .await;
}

#[tokio::test]
async fn stale_locks_in_an_imported_repository_are_kept() {
    let mut world = World::new().await;
    world.enable_loop_control();
    let server = world.serve();
    let url = world.repository(&server, "app");
    let bare = world.data().join("repositories/app.git");
    world.sql.batch_execute("UPDATE repositories SET origin = 'imported'").await.unwrap();
    // An earlier pass may have listed the repository as hosted.
    world.run_loop("maintenance").await;
    let work = world.checkout(&url).await;
    work.commit("file", "1").await;
    put_leftovers(&bare);
    age_leftovers(&bare);
    let before = leftovers(&bare);
    world.run_loop("maintenance").await;
    let output = work.run(["push", "origin", "HEAD:main"]).await;
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && message.contains("lock"), "{message}");
    assert_eq!(leftovers(&bare), before);
    let doctor = world.command(&world.database_url, &["doctor"]).output().unwrap();
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("refs/heads/main.lock"));
}
