//! Generates pushes with concurrent git clients.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use surehook_testkit::ledger::PushLog;
use surehook_testkit::postgres::try_connect;
use surehook_testkit::pusher::{Host, PushAction, Pusher, Target};
use surehook_testkit::rng::SeededRng;
use surehook_testkit::try_eventually;
use tokio::sync::RwLockReadGuard;

use crate::scenario::Shape;
use crate::stack::{Remote, Stack};
use crate::store;

/// How long a deletion in an imported repository waits for capture.
const CAPTURED_WITHIN: Duration = Duration::from_secs(10);

/// The clients' progress and stop conditions.
#[derive(Debug, Default)]
pub struct Load {
    /// Pushes that were begun.
    pub pushes: AtomicUsize,
    /// Pushes that git called successful.
    pub succeeded: AtomicUsize,
    /// Set to stop the clients.
    pub over: AtomicBool,
    /// End after so many pushes; 0: never.
    pub pushes_max: usize,
}

impl Load {
    /// Whether clients should stop.
    pub fn is_over(&self) -> bool {
        let enough = self.pushes_max > 0 && self.pushes.load(Ordering::SeqCst) >= self.pushes_max;
        enough || self.over.load(Ordering::SeqCst)
    }
}

/// One repository and its clients.
struct RepositoryClients<'a> {
    stack: &'a Stack,
    remote: &'a Remote,
    load: &'a Load,
    actions: Vec<PushAction>,
    follows: bool,
    deletes_shared: bool,
}

impl Host for RepositoryClients<'_> {
    fn is_over(&self) -> bool {
        self.load.is_over()
    }

    fn target(&self, number: usize) -> Target {
        self.stack.target(self.remote, number)
    }

    fn actions(&self) -> &[PushAction] {
        &self.actions
    }

    fn deletes_freely(&self) -> bool {
        !self.follows
    }

    fn deletes_shared(&self) -> bool {
        self.deletes_shared
    }

    async fn entered(&self) -> Option<RwLockReadGuard<'_, ()>> {
        self.load.pushes.fetch_add(1, Ordering::SeqCst);
        None
    }

    async fn ended(&self, target: &Target, succeeded: bool) {
        self.load.succeeded.fetch_add(usize::from(succeeded), Ordering::SeqCst);
        if !succeeded {
            // The server was probably killed, and restarts on another port.
            let moved = async || (self.target(0).url != target.url).then_some(());
            let _ = try_eventually(Duration::from_millis(100), moved).await;
        }
    }

    /// Waits for capture, because deleting a ref in an imported repository loses its uncaptured updates.
    async fn may_delete(&self, branch: &str) -> bool {
        let bare = self.stack.git.at(&self.remote.path);
        let log = bare.path().join("logs").join(branch);
        let Ok(sender) = try_connect(&self.stack.sender_url()).await else { return false };
        let captured = try_eventually(CAPTURED_WITHIN, async || {
            let output = bare.run(["rev-parse", "--verify", "--quiet", branch]).await;
            let value = String::from_utf8_lossy(&output.stdout).trim().to_owned();
            let bytes = std::fs::metadata(&log).map_or(0, |log| log.len().cast_signed());
            (self.is_over() || store::has_event(&sender, branch, &value, bytes).await).then_some(())
        })
        .await;
        captured.is_some() && !self.is_over()
    }
}

/// Runs clients until the load ends, and returns their results by repository.
pub async fn many(stack: &Stack, load: &Load, shape: &Shape, mut rng: SeededRng) -> Vec<PushLog> {
    let follows = |remote: &Remote| stack.against == crate::against::Against::Surehook && !remote.is_hosted;
    let theirs: Vec<RepositoryClients<'_>> = stack
        .remotes
        .iter()
        .map(|remote| {
            let follows = follows(remote);
            let without = [PushAction::DeleteAndMakeAgain, PushAction::RefusedAtomic, PushAction::Refused];
            let actions = shape.actions.iter().copied().filter(|habit| !follows || !without.contains(habit)).collect();
            RepositoryClients { stack, remote, load, actions, follows, deletes_shared: shape.deletes_shared }
        })
        .collect();
    let tries: Vec<Mutex<PushLog>> = theirs.iter().map(|_| Mutex::default()).collect();
    let mut clients = Vec::new();
    for (at, host) in theirs.iter().enumerate() {
        for n in 0..shape.clients_each {
            let (rng, tries, number) = (rng.split(), &tries[at], at * shape.clients_each + n);
            clients.push(async move {
                Pusher::new(&stack.git, host, number, rng, tries).await.push_until_stopped().await;
            });
        }
    }
    join_all(clients).await;
    drop(theirs);
    tries.into_iter().map(|tries| tries.into_inner().expect("no client panicked")).collect()
}

/// One push each, all at the same moment: one into each repository, or into as many branches where there is only one.
/// `begin` is called when all is prepared.
pub async fn once(stack: &Stack, load: &Load, pushes: usize, begin: impl FnOnce()) -> Vec<PushLog> {
    let work = stack.git.init("once").await;
    let tree = work.ok(["write-tree"]).await;
    let mut wanted = Vec::new();
    for number in 1..=pushes {
        let commit = work.ok(["commit-tree", &tree, "-m", &format!("push {number}")]).await;
        let at = (number - 1) % stack.remotes.len();
        let branch = if stack.remotes.len() == 1 { format!("branch-{number}") } else { "main".to_owned() };
        wanted.push((at, format!("refs/heads/{branch}"), commit));
    }
    let tries: Vec<Mutex<PushLog>> = stack.remotes.iter().map(|_| Mutex::default()).collect();
    begin();
    let clients = wanted.into_iter().enumerate().map(|(number, (at, name, commit))| {
        let (work, remote, tries) = (work.clone(), &stack.remotes[at], &tries[at]);
        async move {
            let target = stack.target(remote, number);
            let change = [(name.clone(), commit.clone())];
            tries.lock().expect("no client panicked").attempt(&change);
            load.pushes.fetch_add(1, Ordering::SeqCst);
            let mut arguments: Vec<String> = Vec::new();
            for setting in target.settings {
                arguments.extend(["-c".to_owned(), setting]);
            }
            arguments.extend(["push".to_owned(), "--porcelain".into(), target.url, format!("{commit}:{name}")]);
            let output = work.run(&arguments).await;
            tries.lock().expect("no client panicked").note(&change, &output);
            if output.status.success() {
                load.succeeded.fetch_add(1, Ordering::SeqCst);
            } else {
                // With --porcelain, a rejected ref is reported on standard output.
                let reason = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
                eprintln!("push {} failed: {}", number + 1, reason.trim());
            }
        }
    });
    join_all(clients).await;
    tries.into_iter().map(|tries| tries.into_inner().expect("no client panicked")).collect()
}
