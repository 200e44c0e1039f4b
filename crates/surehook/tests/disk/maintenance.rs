//! Maintenance of hosted repositories packs and prunes, survives kills, and produces no events.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use surehook_git::command::{Git, GitMaintenance, GitSettings};
use surehook_git::lock::{self, Locked};
use surehook_testkit::{eventually, try_eventually};
use tokio_util::sync::CancellationToken;

use super::{is_root, kill, make_old};
use crate::world::{DEADLINE, NEVER, Running, World, descendants, script};

fn serve(world: &World, settings: &str) -> Running {
    let config = world.data().join("maintenance.toml");
    let text = format!("[shutdown]\ngrace_s = 2\n[scan]\nevery_s = 1\n[maintenance]\nevery_s = 1\n{settings}\n");
    std::fs::write(&config, text).unwrap();
    world.start_with(&world.database_url, &["serve", "--listen", "127.0.0.1:0", "--config", config.to_str().unwrap()])
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.path().is_dir() { found.extend(files(&entry.path())) } else { found.push(entry.path()) }
    }
    found
}

fn packs(bare: &Path) -> usize {
    files(&bare.join("objects/pack")).iter().filter(|path| path.extension().is_some_and(|end| end == "pack")).count()
}

fn temporary_files(bare: &Path) -> Vec<PathBuf> {
    let is_temporary = |path: &PathBuf| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("tmp_") || name.starts_with(".tmp")
    };
    files(&bare.join("objects/pack")).into_iter().filter(is_temporary).collect()
}

/// Backdates every object in a cruft pack. The times lie between a 12-byte header and two 20-byte checksums.
fn age_objects(times: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    std::fs::set_permissions(times, std::fs::Permissions::from_mode(0o644)).unwrap();
    let mut bytes = std::fs::read(times).unwrap();
    let end = bytes.len() - 40;
    bytes[12..end].fill(0);
    std::fs::write(times, bytes).unwrap();
}

async fn until(what: &str, mut met: impl FnMut() -> bool) {
    assert!(try_eventually(DEADLINE, async || met().then_some(())).await.is_some(), "{what} did not come true");
}

/// Keeps maintenance from running meanwhile, because fsck reports a pack that a repack removes as damaged.
async fn fsck(world: &World, bare: &Path) {
    let held = lock::shared(bare, DEADLINE).await.unwrap();
    assert!(matches!(held, Locked::Held(_)));
    world.git.at(bare).ok(["fsck", "--full", "--strict"]).await;
}

#[tokio::test]
async fn exceeding_thresholds_packs_refs_and_objects() {
    let world = World::new().await;
    // Depending on when it runs, a geometric repack leaves up to three packs of twelve.
    let server = serve(&world, "loose_refs_max = 3\npacks_max = 3");
    let url = world.repository(&server, "app");
    let bare = world.data().join("repositories/app.git");
    let work = world.checkout(&url).await;
    world.git.at(&bare).ok(["config", "receive.unpackLimit", "1"]).await;
    for n in 0..12 {
        work.commit("file", &n.to_string()).await;
        work.ok(["push", "--quiet", "origin", &format!("HEAD:refs/heads/b{n}")]).await;
    }
    until("few packs and loose refs", || packs(&bare) <= 3 && files(&bare.join("refs")).len() <= 3).await;
    fsck(&world, &bare).await;
    assert_eq!(world.git.ok(["ls-remote", &url]).await.lines().filter(|line| line.contains("refs/heads")).count(), 12);
    // Pushes still work, including the deletion of a packed ref, and maintenance has produced no events.
    work.ok(["push", "--quiet", "origin", ":b0", "HEAD:b1"]).await;
    world.until_push_events(14).await;
    // A task that yielded to a push may still have finished its work.
    for task in ["pack_refs", "repack"] {
        let counts =
            ["done", "gave_way"].map(|ended| format!("surehook_upkeep_total{{ended=\"{ended}\",task=\"{task}\"}} "));
        let is_counted = |text: &str| {
            let mut found = text.lines().filter_map(|line| counts.iter().find_map(|count| line.strip_prefix(count)));
            found.any(|count| count != "0")
        };
        eventually(DEADLINE, async || is_counted(&server.get("/metrics").await.1).then_some(())).await;
    }
}

#[tokio::test]
async fn old_reflog_entries_and_unreachable_objects_are_pruned() {
    let mut world = World::new().await;
    world.enable_loop_control();
    world.set_loop_interval("maintenance", NEVER);
    let server = serve(&world, "");
    let url = world.repository(&server, "app");
    let bare = world.data().join("repositories/app.git");
    let work = world.checkout(&url).await;
    let mut commits = Vec::new();
    for n in 0..5 {
        commits.push(work.commit("file", &n.to_string()).await);
        work.ok(["push", "--quiet", "origin", &format!("HEAD:refs/heads/b{n}")]).await;
    }
    work.ok(["reset", "--quiet", "--hard", &commits[0]]).await;
    let kept = work.commit("file", "kept").await;
    work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/b5"]).await;
    // Old reflog entries: main moved through all commits, was forced back to the first, and advanced again.
    for commit in commits.iter().chain([&commits[0], &kept]) {
        let mut command = Command::new("git");
        command
            .env("GIT_COMMITTER_DATE", "2020-01-01T00:00:00Z")
            .env("GIT_COMMITTER_NAME", "n")
            .env("GIT_COMMITTER_EMAIL", "e");
        let status = command.arg("--git-dir").arg(&bare).args(["update-ref", "refs/heads/main", commit]).status();
        assert!(status.unwrap().success());
    }
    let gone: Vec<String> = (0..6).map(|n| format!(":b{n}")).collect();
    work.ok([&["push", "--quiet", "origin"][..], &gone.iter().map(String::as_str).collect::<Vec<_>>()].concat()).await;
    world.until_push_events(6 + 7 + 6).await;
    let log = bare.join("logs/refs/heads/main");
    assert_eq!(std::fs::read_to_string(&log).unwrap().lines().count(), 7);
    // The first pass creates the stamp that is backdated below.
    eventually(DEADLINE, async || {
        world.run_loop("maintenance").await;
        bare.join("surehook-upkeep").exists().then_some(())
    })
    .await;
    for path in
        files(&bare.join("objects")).iter().chain([&log, &bare.join("logs/HEAD"), &bare.join("surehook-upkeep")])
    {
        make_old(path);
    }
    let until_full_repacks = async |times: usize| {
        let done = format!("surehook_upkeep_total{{ended=\"done\",task=\"repack_all\"}} {times}");
        eventually(DEADLINE, async || {
            world.run_loop("maintenance").await;
            server.get("/metrics").await.1.contains(&done).then_some(())
        })
        .await;
    };
    until_full_repacks(1).await;
    let bare_git = world.git.at(&bare);
    for commit in &commits {
        bare_git.ok(["cat-file", "-e", commit]).await;
    }
    // They were deleted just now, however old they are. That was long ago when it is gone through once more.
    for path in
        files(&bare.join("objects/pack")).iter().filter(|path| path.extension().is_some_and(|end| end == "mtimes"))
    {
        age_objects(path);
    }
    make_old(&bare.join("surehook-upkeep"));
    until_full_repacks(2).await;
    assert_eq!(std::fs::read_to_string(&log).unwrap().lines().count(), 1);
    for commit in [&commits[0], &kept] {
        bare_git.ok(["cat-file", "-e", commit]).await;
    }
    for commit in &commits[1..] {
        assert!(!bare_git.run(["cat-file", "-e", commit]).await.status.success(), "{commit} is still there");
    }
    fsck(&world, &bare).await;
    // Capture continues in the shortened reflog without repeating or losing an update.
    let next = work.commit("file", "next").await;
    work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
    bare_git.ok(["update-ref", "refs/heads/main", &kept]).await;
    bare_git.ok(["update-ref", "refs/heads/main", &next]).await;
    world.until_push_events(19 + 3).await;
    let reconstructed =
        "SELECT count(*) FROM outbox_events WHERE convert_from(payload, 'UTF8')::json->>'reconstructed' = 'true'";
    assert_eq!(world.count(reconstructed).await, 0);
}

/// Returns once a maintenance process is stopped by SIGSTOP, so that a kill that follows is certain to interrupt it.
async fn pause_maintenance(server: &Running, bare: &Path) {
    let read = |pid: u32, file: &str| std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default();
    // A process that has exited has an empty command line.
    let is_maintenance = |pid: &u32| {
        read(*pid, "cmdline").split('\0').any(|word| matches!(word, "pack-objects" | "pack-refs" | "repack"))
    };
    let mut next_request = Instant::now() + Duration::from_secs(2);
    until("a maintenance process is paused", || {
        let running: Vec<u32> = descendants(server.id()).into_iter().filter(is_maintenance).collect();
        for pid in &running {
            let _ = kill_process(Pid::from_raw(pid.cast_signed()).unwrap(), Signal::STOP);
        }
        // Maintenance finished before it was seen: make it due again.
        if running.is_empty() && Instant::now() > next_request && bare.join("surehook-upkeep").exists() {
            make_old(&bare.join("surehook-upkeep"));
            next_request = Instant::now() + Duration::from_secs(1);
        }
        running.iter().any(|pid| read(*pid, "status").contains("T (stopped)"))
    })
    .await;
}

#[tokio::test]
async fn kill_during_maintenance_leaves_no_damage_or_temporary_files() {
    let world = World::new().await;
    let mut server = serve(&world, "packs_max = 1\nloose_refs_max = 1");
    let url = world.repository(&server, "app");
    let first_address = server.address.clone();
    let bare = world.data().join("repositories/app.git");
    let work = world.checkout(&url).await;
    world.git.at(&bare).ok(["config", "receive.unpackLimit", "1"]).await;
    let (mut random, mut expected_events) = (String::new(), 0);
    for round in 0..3_i64 {
        for n in 0..2 {
            // Text that does not compress well, so that repacking takes a moment.
            random.extend(
                (0..40_000).map(|i: i64| char::from(b'!' + u8::try_from((i * i * (round + 3) + n * 7) % 91).unwrap())),
            );
            work.commit("file", &random).await;
            work.ok(["push", "--quiet", "--force", "origin", "HEAD:main", &format!("HEAD:r{round}-{n}")]).await;
            expected_events += 2;
        }
        if round % 2 == 1 {
            make_old(&bare.join("surehook-upkeep"));
        }
        pause_maintenance(&server, &bare).await;
        let all = descendants(server.id());
        if round % 3 != 2 {
            server.signal("KILL");
        }
        kill("KILL", &all);
        if round % 3 != 2 {
            server.ended().await;
            server = serve(&world, "packs_max = 1\nloose_refs_max = 1");
            work.ok(["remote", "set-url", "origin", &url.replace(&first_address, &server.address)]).await;
        }
        work.commit("other", &round.to_string()).await;
        work.ok(["push", "--quiet", "origin", "HEAD:main"]).await;
        expected_events += 1;
        fsck(&world, &bare).await;
    }
    // Not every kill leaves a temporary file.
    std::fs::write(bare.join("objects/pack/.tmp-1-pack-killed.idx"), "").unwrap();
    // Without root, the process search may be inconclusive, and then only old files are removed.
    if !is_root() {
        for file in temporary_files(&bare).iter().flat_map(std::fs::File::open) {
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
    }
    // Only a full repack is certain to leave so few.
    make_old(&bare.join("surehook-upkeep"));
    until("the packs are few in the end", || packs(&bare) <= 2).await;
    let head = work.ok(["rev-parse", "HEAD"]).await;
    let clone = world.git.clone(&format!("file://{}", bare.display()), "clone").await;
    assert_eq!(clone.ok(["rev-parse", "HEAD"]).await, head);
    world.until_push_events(expected_events).await;
    // A running repack has temporary files too. Leftovers are removed only when maintenance is due.
    let removed = try_eventually(DEADLINE, async || {
        make_old(&bare.join("surehook-upkeep"));
        temporary_files(&bare).is_empty().then_some(())
    })
    .await;
    assert!(removed.is_some(), "temporary files remain: {:?}", temporary_files(&bare));
}

#[tokio::test]
async fn cancelled_maintenance_stops_its_git_process() {
    let directory = tempfile::tempdir().unwrap();
    let begun = directory.path().join("begun");
    let text = format!("#!/bin/sh\ntouch {}\nexec sleep 600\n", begun.display());
    let program = script(directory.path(), "git", &text);
    let git = Git::new(GitSettings { program, ..GitSettings::default() });
    let cancel = CancellationToken::new();
    let (ended, ()) = tokio::join!(git.keep_up(directory.path(), GitMaintenance::Repack, &cancel), async {
        eventually(DEADLINE, async || begun.exists().then_some(())).await;
        cancel.cancel();
    });
    assert!(!ended.unwrap(), "it gave way");
}
