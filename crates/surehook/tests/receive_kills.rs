//! `surehook receive`, killed at random moments during deliveries and builds, either alone or with its runners. Each
//! push has one result, and a killed build runs again with a higher attempt number. `SUREHOOK_SEED` repeats the random
//! choices.

use std::collections::HashMap;
use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::receiver_world::{Request, SECRET, World, body, push};
use crate::world::DEADLINE;
use surehook_receiver::receiver_id;
use surehook_receiver::store::{self, Changed};
use surehook_testkit::eventually;
use surehook_testkit::rng::SeededRng;
use uuid::Uuid;

/// Appends a line to the journal when it starts and when it ends.
const BUILD: &str = "echo \"begin $SUREHOOK_WEBHOOK_ID $SUREHOOK_ATTEMPT\" >>$HERE/journal
    sleep 0.$(($SUREHOOK_BUILD % 4))
    echo \"end $SUREHOOK_WEBHOOK_ID $SUREHOOK_ATTEMPT\" >>$HERE/journal";
const REPOSITORIES: usize = 7;
const JOBS: usize = 3;

struct Receiving {
    child: Child,
    address: SocketAddr,
}

fn start(world: &World) -> Receiving {
    let mut child = Command::new(crate::world::program())
        .args(["receive", "--listen", "127.0.0.1:0", "--secret", SECRET])
        .arg(format!("--jobs={JOBS}"))
        .args(["--exec", &BUILD.replace("$HERE", &world.directory.path().display().to_string())])
        .arg("--data")
        .arg(world.directory.path())
        .args(["--database-url", &world.url])
        .env("SUREHOOK_LOG", "warn")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let address = line.trim().rsplit("http://").next().unwrap().parse();
    Receiving { child, address: address.unwrap_or_else(|_| panic!("the receiver said {line:?}")) }
}

impl Receiving {
    fn kill(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

impl Drop for Receiving {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The processes whose command line or environment names the data directory: receiver, runners, builds.
fn processes(world: &World) -> Vec<rustix::process::Pid> {
    let named = world.directory.path().as_os_str().as_encoded_bytes();
    let ours = std::process::id().to_string();
    let mentions_it = |entry: &std::fs::DirEntry, file: &str| {
        let text = std::fs::read(entry.path().join(file)).unwrap_or_default();
        text.windows(named.len()).any(|window| window == named)
    };
    let entries = std::fs::read_dir("/proc").unwrap().flatten();
    let found = entries
        .filter(|entry| entry.file_name() != *ours && (mentions_it(entry, "cmdline") || mentions_it(entry, "environ")));
    found.filter_map(|entry| rustix::process::Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)).collect()
}

/// Kills all of them; again, until none is left that was started meanwhile.
async fn kill_everything(world: &World, receiver: &mut Receiving) {
    receiver.kill();
    eventually(DEADLINE, async || {
        let found = processes(world);
        for process in &found {
            let _ = rustix::process::kill_process(*process, rustix::process::Signal::KILL);
        }
        found.is_empty().then_some(())
    })
    .await;
}

/// Retries as surehook does, until the delivery is acknowledged.
fn deliver(id: Uuid, nth: usize, address: &Mutex<SocketAddr>, over: &AtomicBool) {
    let body = body(&format!(r#","repository":{{"id":"{}"}}"#, nth % REPOSITORIES));
    while !over.load(Ordering::SeqCst) {
        let current = *address.lock().unwrap();
        if let Some(202 | 409) = Request::signed(id, body.as_bytes()).try_send(current).map(|response| response.status)
        {
            return;
        }
        std::thread::yield_now();
    }
}

struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

async fn kills(rounds: usize) {
    let mut rng = SeededRng::from_environment();
    let world = World::new().await;
    let mut receiver = start(&world);
    let address = Mutex::new(receiver.address);
    let (accepted, goal, over) = (AtomicUsize::new(0), AtomicUsize::new(0), AtomicBool::new(false));
    let ids = Mutex::new(Vec::new());
    let mut runners_killed_max = 0;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !over.load(Ordering::SeqCst) {
                let nth = accepted.load(Ordering::SeqCst);
                if nth >= goal.load(Ordering::SeqCst) {
                    std::thread::yield_now();
                    continue;
                }
                let id = Uuid::new_v4();
                ids.lock().unwrap().push(id);
                deliver(id, nth, &address, &over);
                accepted.fetch_add(1, Ordering::SeqCst);
            }
        });
        let _ends_the_sender = SetOnDrop(&over);
        tokio::task::block_in_place(|| {
            tokio::runtime::Handle::current().block_on(async {
                for _ in 0..rounds {
                    let more = 2 + usize::try_from(rng.below(6)).unwrap();
                    goal.fetch_add(more, Ordering::SeqCst);
                    // The last ones are on their way when the receiver dies.
                    let wanted = goal.load(Ordering::SeqCst) - 1 - usize::try_from(rng.below(2)).unwrap();
                    eventually(DEADLINE, async || (accepted.load(Ordering::SeqCst) >= wanted).then_some(())).await;
                    for _ in 0..rng.below(200_000) {
                        std::hint::spin_loop();
                    }
                    if rng.below(3) == 0 {
                        kill_everything(&world, &mut receiver).await;
                        runners_killed_max += JOBS;
                    } else {
                        receiver.kill();
                    }
                    receiver = start(&world);
                    *address.lock().unwrap() = receiver.address;
                    // The queue is kept short, so that kills meet builds and not only a backlog.
                    let backlog_is_short = async || {
                        let builds = store::list(&world.database, 10_000).await.unwrap();
                        (builds.iter().filter(|build| build.finished_at.is_none()).count() < 10).then_some(())
                    };
                    eventually(DEADLINE, backlog_is_short).await;
                }
                let all_sent = async || (accepted.load(Ordering::SeqCst) >= goal.load(Ordering::SeqCst)).then_some(());
                eventually(DEADLINE, all_sent).await;
            });
        });
    });
    let ids = ids.into_inner().unwrap();
    check(&world, &ids, runners_killed_max).await;
    kill_everything(&world, &mut receiver).await;
}

async fn check(world: &World, ids: &[Uuid], runners_killed_max: usize) {
    let builds = eventually(DEADLINE, async || {
        let builds = store::list(&world.database, 100_000).await.unwrap();
        (builds.len() >= ids.len() && builds.iter().all(|build| build.finished_at.is_some())).then_some(builds)
    })
    .await;
    let results: HashMap<&str, &store::Build> = builds.iter().map(|build| (build.webhook_id.as_str(), build)).collect();
    assert_eq!((builds.len(), results.len()), (ids.len(), ids.len()), "one build for each push");
    let journal = world.text("journal");
    let mut runs: HashMap<&str, Vec<(&str, i32)>> = HashMap::new();
    for line in journal.lines() {
        let [what, id, attempt] = line.split(' ').collect::<Vec<_>>()[..] else { panic!("{line:?}") };
        runs.entry(id).or_default().push((what, attempt.parse().unwrap()));
    }
    let mut again = 0;
    for id in ids {
        let build = results[id.to_string().as_str()];
        assert_eq!((build.state.as_str(), build.exit_code), ("finished", Some(0)), "{build:?}");
        let runs = &runs[id.to_string().as_str()];
        // In order and never two at once: each attempt begins after the one before, and the last one has ended.
        let begun: Vec<i32> = runs.iter().filter(|(what, _)| *what == "begin").map(|(_, attempt)| *attempt).collect();
        assert!(begun.windows(2).all(|pair| pair[0] < pair[1]), "{id}: {runs:?}");
        assert_eq!(runs.last(), Some(&("end", build.attempt)), "{id}: {runs:?}");
        for (what, attempt) in runs {
            let ends = runs.iter().filter(|run| **run == ("end", *attempt)).count();
            assert!(ends <= 1 && (*what == "begin" || ends == 1), "{id}: {runs:?}");
        }
        // An attempt whose receiver was killed before it had started a runner never began.
        again += begun.len() - 1;
    }
    println!("{} pushes, {} builds run again, at most {runners_killed_max} runners killed", ids.len(), again);
    assert!(again <= runners_killed_max, "only a build whose runner was killed runs again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes; `./test --long` runs it"]
async fn two_hundred_receiver_kills_leave_one_result_per_push() {
    kills(200).await;
}

#[tokio::test]
async fn requeued_build_of_a_lost_receiver_runs_on_another() {
    let world = World::new().await;
    let exec = "if [ -e $HERE/lost ]; then echo again >>$HERE/runs; else touch $HERE/lost; while [ -d $HERE ] && [ ! -e $HERE/go ]; do sleep 0.02; done; fi";
    let first = world.receiver(exec).await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(first.address).status, 202);
    world.appears("lost").await;
    first.kill();
    let second = world.receiver_with(exec, |settings| settings.data_dir = settings.data_dir.join("other")).await;
    assert_eq!(Request::signed(Uuid::new_v4(), push().as_bytes()).send(second.address).status, 202);
    let (here, other) = (receiver_id(world.directory.path()), receiver_id(&world.path("other")));
    let (here, other) = (here.unwrap(), other.unwrap());
    assert_eq!(store::elsewhere(&world.database, other).await.unwrap(), [1]);
    assert_eq!(store::requeue(&world.database, 1, here).await.unwrap(), Changed::NotRunning, "it is taken up there");
    assert_eq!(store::requeue(&world.database, 1, other).await.unwrap(), Changed::Done);
    for build_id in [1, 2] {
        assert_eq!(world.ended(build_id).await.exit_code, Some(0));
    }
    assert_eq!(world.text("runs"), "again\nagain\n");
    std::fs::write(world.path("go"), "").unwrap();
    second.stop().await;
}
