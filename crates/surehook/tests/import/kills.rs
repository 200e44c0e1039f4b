//! Random kills around an imported repository: clients push concurrently over SSH and `file://` while clients, their
//! remote processes and the server are killed. The events must match the refs and reflogs.
//!
//! `SUREHOOK_SEED` repeats the random choices, but not the timing.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use surehook_testkit::ledger::{self, PushLog};
use surehook_testkit::pusher::{Host, PushAction, Pusher, Target};
use surehook_testkit::rng::SeededRng;
use surehook_testkit::sshd::{self, SshServer};
use surehook_testkit::try_eventually;
use tokio::sync::{RwLock, RwLockReadGuard};

use super::support::Fixture;
use crate::kills::suspensions::{confirm_suspended, leave_crash_loop, until_suspended};
use crate::world::{DEADLINE, Running};

const CLIENTS: usize = 4;
/// The owner removes stale locks after this many kills.
const KILLS_BETWEEN_CLEANUPS: usize = 5;
/// Programs that may be killed, if their command line names this test's directory.
const VICTIMS: [&str; 4] = ["git", "ssh", "sshd", "sh"];

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "long: a kill storm"]
async fn forty_random_kills_over_ssh_and_file_lose_and_invent_nothing() {
    storm(40).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "takes some minutes: ./test --long"]
async fn three_hundred_random_kills_over_ssh_and_file_lose_and_invent_nothing() {
    storm(300).await;
}

/// The state shared by the clients and the killing task.
struct Storm {
    fixture: Fixture,
    /// None: OpenSSH is not installed, and all push by `file://`.
    ssh: Option<SshServer>,
    /// Shared by pushes, and exclusive during a cleanup.
    quiet: RwLock<()>,
    tries: Mutex<PushLog>,
    over: AtomicBool,
    pushes: AtomicUsize,
    succeeded: AtomicUsize,
}

async fn storm(kills: usize) {
    let mut rng = SeededRng::from_environment();
    let fixture = Fixture::new().await;
    fixture.import(&fixture.bare("storm.git").await, &[]);
    let ssh = sshd::is_installed().then(|| SshServer::start(&fixture.path("ssh")));
    ssh.iter().for_each(SshServer::allow_git_shell);
    let mut server = fixture.world.serve();
    let state = Storm {
        fixture,
        ssh,
        quiet: RwLock::default(),
        tries: Mutex::default(),
        over: AtomicBool::new(false),
        pushes: AtomicUsize::new(0),
        succeeded: AtomicUsize::new(0),
    };
    let shared = &state;
    let client = async |number: usize, rng: SeededRng| {
        let git = &shared.fixture.world.git;
        Pusher::new(git, shared, number, rng, &shared.tries).await.push_until_stopped().await;
    };
    let clients = (0..CLIENTS).map(|number| client(number, rng.split())).collect::<Vec<_>>();
    let killing = async {
        let mut killed = BTreeMap::<&str, usize>::new();
        for n in 1..=kills {
            confirm_suspended(&state.fixture.world).await;
            let victim = kill_random_process(&state, &mut server, &mut rng).await;
            *killed.entry(victim).or_default() += 1;
            if n == kills / 2 {
                suspend_capture(&state, &mut server).await;
            }
            if n % KILLS_BETWEEN_CLEANUPS == 0 {
                clean_up(&state, &mut rng).await;
            }
        }
        state.over.store(true, Ordering::SeqCst);
        killed
    };
    let (killed, _) = tokio::join!(killing, futures_util::future::join_all(clients));
    clean_up(&state, &mut rng).await;
    let begun = Instant::now();
    until_consistent(&state).await;
    let events = state.fixture.world.count("SELECT count(*) FROM outbox_events").await;
    let (pushes, succeeded) = (state.pushes.load(Ordering::SeqCst), state.succeeded.load(Ordering::SeqCst));
    println!(
        "killed {killed:?}, {pushes} pushes, {succeeded} succeeded, {events} events; consistent {:?} after the end",
        begun.elapsed()
    );
    assert!(succeeded > kills / 4 && events > 0, "too little happened between the kills to prove anything");
    drop(server);
}

/// Waits until the events match the refs and reflogs.
async fn until_consistent(state: &Storm) {
    let path = state.fixture.path("storm.git");
    let bare = state.fixture.world.git.at(&path);
    let refs = ledger::refs(&bare).await;
    let mut reason = String::new();
    let consistent = try_eventually(DEADLINE, async || {
        confirm_suspended(&state.fixture.world).await;
        let updates = ledger::events(&state.fixture.world.sql, "storm").await;
        match ledger::disagreement(&path, &refs, &updates, &state.tries.lock().unwrap()) {
            None => Some(()),
            Some(found) => {
                reason = found;
                None
            }
        }
    })
    .await;
    assert!(consistent.is_some(), "{reason}\n{}", state.fixture.world.log_tail());
}

/// Kills the server as the last crash of a loop. Returns when the next one has suspended the capture.
async fn suspend_capture(state: &Storm, server: &mut Running) {
    let world = &state.fixture.world;
    server.signal("KILL");
    server.ended().await;
    leave_crash_loop(world, "storm").await;
    *server = world.serve();
    until_suspended(world, "storm").await;
}

/// At a random moment, kills the server or a process of a push.
async fn kill_random_process(state: &Storm, server: &mut Running, rng: &mut SeededRng) -> &'static str {
    let longest = Duration::from_millis(10 + rng.below(300));
    let pushes = state.pushes.load(Ordering::SeqCst) + 1 + rng.below(6) as usize;
    // Not met: then it is time alone that decides.
    let _ = try_eventually(longest, async || (state.pushes.load(Ordering::SeqCst) >= pushes).then_some(())).await;
    if rng.one_in(3) {
        server.signal("KILL");
        server.ended().await;
        *server = state.fixture.world.serve();
        return "server";
    }
    // A push is running most of the time.
    let victims = try_eventually(Duration::from_millis(500), async || {
        let found = processes_of(state);
        (!found.is_empty()).then_some(found)
    })
    .await
    .unwrap_or_default();
    if victims.is_empty() {
        return "nobody";
    }
    let (process, is_client) = victims[rng.below(victims.len() as u64) as usize];
    // It may have ended by itself.
    let _ = Pid::from_raw(process).map(|pid| kill_process(pid, Signal::KILL));
    if is_client { "client side" } else { "repository side" }
}

/// The processes whose command line names this test's directory, and whether each is on the client's side.
fn processes_of(state: &Storm) -> Vec<(i32, bool)> {
    let directory = state.fixture.path("").to_str().unwrap().to_owned();
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").unwrap().flatten() {
        let Some(process) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let Ok(line) = std::fs::read(entry.path().join("cmdline")) else { continue };
        let name = std::fs::read_to_string(entry.path().join("comm")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line);
        let is_victim = VICTIMS.contains(&name.trim()) || name.starts_with("git-");
        if is_victim && line.contains(directory.trim_end_matches('/')) {
            found.push((process, line.contains("push") || name.trim() == "ssh"));
        }
    }
    found
}

/// Pauses pushes, removes stale locks as an owner would, and runs random maintenance.
async fn clean_up(state: &Storm, rng: &mut SeededRng) {
    let _alone = state.quiet.write().await;
    // Processes that outlive their client exit by themselves.
    let quiet = try_eventually(DEADLINE, async || processes_of(state).is_empty().then_some(())).await;
    assert!(quiet.is_some(), "something is still at work: {:?}", processes_of(state));
    let path = state.fixture.path("storm.git");
    let bare = state.fixture.world.git.at(&path);
    let mut sweep = std::process::Command::new("find");
    // A git that was killed while it packed leaves this one, too.
    sweep.arg(&path).args(["(", "-name", "*.lock", "-o", "-name", "packed-refs.new", ")", "-print", "-delete"]);
    assert!(sweep.output().unwrap().status.success());
    match rng.below(4) {
        0 => drop(bare.ok(["pack-refs", "--all", "--prune"]).await),
        1 => drop(bare.ok(["gc", "--quiet"]).await),
        2 => drop(bare.ok(["reflog", "expire", "--all"]).await),
        _ => {}
    }
}

impl Host for Storm {
    fn is_over(&self) -> bool {
        self.over.load(Ordering::SeqCst)
    }

    fn target(&self, number: usize) -> Target {
        let path = self.fixture.path("storm.git");
        match &self.ssh {
            Some(ssh) if number.is_multiple_of(2) => {
                Target { url: ssh.url(path.to_str().unwrap()), settings: vec![ssh.client_setting()] }
            }
            _ => Target { url: format!("file://{}", path.display()), settings: Vec::new() },
        }
    }

    fn actions(&self) -> &[PushAction] {
        &[
            PushAction::StepForward,
            PushAction::StepForward,
            PushAction::StepForward,
            PushAction::Rewrite,
            PushAction::Delete,
            PushAction::Tag,
            PushAction::Many(12),
            PushAction::MoveShared,
        ]
    }

    fn deletes_freely(&self) -> bool {
        false
    }

    async fn entered(&self) -> Option<RwLockReadGuard<'_, ()>> {
        let quiet = self.quiet.read().await;
        self.pushes.fetch_add(1, Ordering::SeqCst);
        Some(quiet)
    }

    async fn ended(&self, _target: &Target, succeeded: bool) {
        self.succeeded.fetch_add(usize::from(succeeded), Ordering::SeqCst);
    }

    /// A deletion erases the reflog, so all of it must be captured first. The client's result does not show that,
    /// because an interrupted push may have succeeded. Nor does the value, because a branch can return to an older one.
    async fn may_delete(&self, branch: &str) -> bool {
        let bare = self.fixture.world.git.at(self.fixture.path("storm.git"));
        let log = bare.path().join("logs").join(branch);
        let sql = "SELECT FROM repository_refs WHERE ref = $1 AND value = decode($2, 'hex') AND log_offset = $3";
        let updates = try_eventually(Duration::from_secs(10), async || {
            let output = bare.run(["rev-parse", "--verify", "--quiet", branch]).await;
            let value = String::from_utf8(output.stdout).unwrap().trim().to_owned();
            let length = std::fs::metadata(&log).map_or(0, |log| log.len().cast_signed());
            let rows = self.fixture.world.sql.query(sql, &[&branch.as_bytes(), &value, &length]).await.unwrap();
            (!rows.is_empty() || self.is_over()).then_some(())
        })
        .await;
        updates.is_some() && !self.is_over()
    }
}
