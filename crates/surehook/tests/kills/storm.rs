//! Clients push while the server is killed repeatedly. Events and deliveries are then compared with the disk.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process};
use surehook_testkit::ledger::{self, PushLog, RefEvent};
use surehook_testkit::pusher::{Host, PushAction, Pusher, TYPICAL_ACTIONS, Target};
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::rng::SeededRng;
use surehook_testkit::{eventually, try_eventually};
use tokio::sync::RwLockReadGuard;

use super::suspensions::{confirm_suspended, leave_crash_loop, until_suspended};
use crate::world::{DEADLINE, Running, World, block_on, descendants, script};

const REPOSITORIES: [&str; 2] = ["left", "right"];
const CLIENTS_PER_REPOSITORY: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: a kill storm"]
async fn forty_random_kills_lose_and_invent_nothing() {
    storm(40).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes some minutes: ./test --long"]
async fn three_hundred_random_kills_lose_and_invent_nothing() {
    storm(300).await;
}

/// The server's current address, and counts of pushes.
struct Storm {
    address: Mutex<String>,
    token: String,
    over: AtomicBool,
    pushes: AtomicUsize,
    succeeded: AtomicUsize,
}

/// One of its repositories.
struct Hosted<'a> {
    state: &'a Storm,
    repository: &'a str,
}

impl Host for Hosted<'_> {
    fn is_over(&self) -> bool {
        self.state.over.load(Ordering::SeqCst)
    }

    fn target(&self, _number: usize) -> Target {
        let address = self.state.address.lock().unwrap();
        let url = format!("http://ci:{}@{address}/{}.git", self.state.token, self.repository);
        Target { url, settings: Vec::new() }
    }

    fn actions(&self) -> &[PushAction] {
        &TYPICAL_ACTIONS
    }

    async fn entered(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.state.pushes.fetch_add(1, Ordering::SeqCst);
        None
    }

    async fn ended(&self, target: &Target, succeeded: bool) {
        if succeeded {
            self.state.succeeded.fetch_add(1, Ordering::SeqCst);
        } else {
            // Most likely the server is gone: the next one is elsewhere.
            let moved = async || (self.target(0) != *target).then_some(());
            let _ = try_eventually(Duration::from_millis(100), moved).await;
        }
    }
}

fn bare(world: &World, repository: &str) -> PathBuf {
    world.data().join(format!("repositories/{repository}.git"))
}

async fn storm(kills: usize) {
    let mut rng = SeededRng::from_environment();
    let world = World::new().await;
    let mut server = world.serve();
    let mut response_dice = rng.split();
    let receiver = Receiver::start(move |_| match response_dice.below(20) {
        0 | 1 => MockResponse::status(503),
        2 => MockResponse::Reset,
        _ => MockResponse::status(200),
    })
    .await;
    for repository in REPOSITORIES {
        world.run(&["repo", "create", repository]);
        let hooks = bare(&world, repository).join("hooks");
        std::fs::create_dir_all(&hooks).unwrap();
        script(&hooks, "update", "#!/bin/sh\ncase $1 in refs/heads/refused-*) exit 1 ;; esac\n");
    }
    let many_retries = ["--retry-max-delay", "100ms", "--max-attempts", "1000", "--max-transient-failures", "1000"];
    world.endpoint("ci", "*", &receiver.url("/"), &many_retries);
    let state = Storm {
        address: Mutex::new(server.address.clone()),
        token: world.json(&["token", "create", "--admin"])["token"].as_str().unwrap().to_owned(),
        over: AtomicBool::new(false),
        pushes: AtomicUsize::new(0),
        succeeded: AtomicUsize::new(0),
    };
    let tries: [Mutex<PushLog>; 2] = Default::default();
    let hosts = REPOSITORIES.map(|repository| Hosted { state: &state, repository });
    let server = tokio::task::block_in_place(|| {
        std::thread::scope(|scope| {
            for at in 0..REPOSITORIES.len() {
                for n in 0..CLIENTS_PER_REPOSITORY {
                    let (rng, tries, host, git) = (rng.split(), &tries[at], &hosts[at], &world.git);
                    let number = at * CLIENTS_PER_REPOSITORY + n;
                    scope.spawn(move || {
                        block_on(async {
                            Pusher::new(git, host, number, rng, tries).await.push_until_stopped().await;
                        });
                    });
                }
            }
            // Also when this panics, the clients must come to their end.
            let _ends = StopOnDrop(&state.over);
            block_on(async {
                for n in 1..=kills {
                    kill(&world, server, &state, &receiver, &mut rng).await;
                    let is_crash_loop = n == kills / 2;
                    if is_crash_loop {
                        leave_crash_loop(&world, REPOSITORIES[0]).await;
                    }
                    server = world.serve();
                    state.address.lock().unwrap().clone_from(&server.address);
                    if is_crash_loop {
                        until_suspended(&world, REPOSITORIES[0]).await;
                    }
                }
                // On a slow machine too few pushes may have succeeded, so the clients continue after the kills.
                eventually(DEADLINE, async || {
                    confirm_suspended(&world).await;
                    (state.succeeded.load(Ordering::SeqCst) > kills / 4).then_some(())
                })
                .await;
                server
            })
        })
    });
    let tries = tries.map(|tries| tries.into_inner().unwrap());
    compare(&world, &receiver, &tries).await;
    let (pushes, succeeded) = (state.pushes.load(Ordering::SeqCst), state.succeeded.load(Ordering::SeqCst));
    let events = world.count("SELECT count(*) FROM outbox_events").await;
    println!(
        "{kills} kills, {pushes} pushes, {succeeded} of them succeeded, {events} events, {} requests",
        receiver.requests().len()
    );
    assert!(events > 0, "nothing happened between the kills");
    drop(server);
}

struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Kills the server at a random moment.
async fn kill(world: &World, mut server: Running, state: &Storm, receiver: &Receiver, rng: &mut SeededRng) {
    // Wait for a number of pushes or requests, which scales with the machine's speed, or for a random time, which is
    // sometimes long enough for a takeover.
    let counted = rng.below(4);
    let happened = || match counted {
        0 => state.pushes.load(Ordering::SeqCst),
        1 => state.succeeded.load(Ordering::SeqCst),
        2 => receiver.requests().len(),
        _ => 0,
    };
    let enough = happened() + usize::try_from(1 + rng.below(8)).unwrap();
    let time = Duration::from_millis(if rng.one_in(3) { rng.below(5000) } else { 20 + rng.below(600) });
    // After a long time without anything to count it is time to kill all the same.
    let longest = if counted < 3 { Duration::from_secs(10) } else { time };
    let _ = try_eventually(longest, async || (happened() >= enough).then_some(())).await;
    confirm_suspended(world).await;

    let tree = if rng.one_in(2) { descendants(server.id()) } else { Vec::new() };
    server.signal("KILL");
    for process in tree {
        // It may have ended by itself.
        let _ = Pid::from_raw(process.cast_signed()).map(|pid| kill_process(pid, Signal::KILL));
    }
    server.ended().await;
}

/// When everything has come to rest: transitions are events, and events have arrived.
async fn compare(world: &World, receiver: &Receiver, tries: &[PushLog; 2]) {
    for repository in REPOSITORIES {
        let lock = std::fs::File::open(bare(world, repository).join("surehook.lock")).unwrap();
        eventually(DEADLINE, async || flock(&lock, FlockOperation::NonBlockingLockExclusive).ok()).await;
    }
    // The backlog grows with the machine's speed, but retry delays limit how fast it drains.
    while let pending @ 1.. = world.pending().await {
        let smaller = format!("SELECT (sum(last_seq - done_seq) < {pending})::integer::bigint FROM outbox_lanes");
        world.until("a smaller backlog", &smaller).await;
    }
    world.drained().await;
    let suspects = replay_the_suspects(world).await;
    let mut reason = String::new();
    let agreed = try_eventually(DEADLINE, async || {
        confirm_suspended(world).await;
        match discrepancy(world, receiver, tries, &suspects).await {
            None => Some(()),
            Some(found) => {
                reason = found;
                None
            }
        }
    })
    .await;
    assert!(agreed.is_some(), "{reason}\n{}", world.log_tail());
}

/// Replays deliveries that were dead-lettered because they were in flight during three kills in a row. Returns their
/// event ids.
async fn replay_the_suspects(world: &World) -> HashSet<String> {
    let open = "SELECT event_id::text, reason FROM outbox_dlq WHERE state = 'dead'";
    let dead = world.sql.query(open, &[]).await.unwrap();
    let suspects: HashSet<String> = dead.iter().map(|row| row.get(0)).collect();
    for row in dead {
        assert_eq!(row.get::<_, &str>(1), "crashed_worker", "nothing else is a reason to give up");
    }
    if !suspects.is_empty() {
        println!("{} deliveries were suspected and replayed", suspects.len());
        world.run(&["dlq", "replay", "--all", "--force"]);
    }
    suspects
}

async fn discrepancy(
    world: &World,
    receiver: &Receiver,
    tries: &[PushLog; 2],
    suspects: &HashSet<String>,
) -> Option<String> {
    let arrived: Vec<(String, RefEvent)> = receiver
        .requests()
        .iter()
        .map(|request| {
            let payload: serde_json::Value = serde_json::from_slice(&request.body).unwrap();
            (payload["repository"]["name"].as_str().unwrap().to_owned(), RefEvent::parse(&request.body))
        })
        .collect();
    for (repository, tries) in REPOSITORIES.iter().zip(tries) {
        let bare = bare(world, repository);
        let refs = ledger::refs(&world.git.at(&bare)).await;
        let recorded = ledger::events(&world.sql, repository).await;
        if let Some(wrong) = ledger::disagreement(&bare, &refs, &recorded, tries) {
            return Some(format!("{repository}: {wrong}"));
        }
        let mut seen = HashSet::new();
        let first = arrived.iter().filter(|(name, event)| name == repository && seen.insert(event.event_id.as_str()));
        let order = |event: &&RefEvent| !suspects.contains(&event.event_id);
        let first: Vec<i64> = first.map(|(_, event)| event).filter(order).map(|event| event.sequence).collect();
        let expected: Vec<i64> = recorded.iter().filter(order).map(|event| event.sequence).collect();
        if first != expected {
            let at = first.iter().zip(&expected).position(|(first, expected)| first != expected);
            return Some(format!(
                "{repository}: {} of {} arrived, the first of them out of order at {at:?}",
                first.len(),
                expected.len()
            ));
        }
        if let Some(event) = recorded.iter().find(|event| !seen.contains(event.event_id.as_str())) {
            return Some(format!("{repository}: number {} has not arrived", event.sequence));
        }
    }
    let open = world.count("SELECT count(*) FROM outbox_status WHERE status <> 'published'").await;
    (open > 0).then(|| format!("{open} deliveries are not published"))
}
