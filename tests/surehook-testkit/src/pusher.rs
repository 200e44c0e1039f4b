//! Git clients that make random, realistic pushes and record their results. A [`Host`] controls the target and
//! duration.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tokio::sync::RwLockReadGuard;

use crate::git::{Checkout, Sandbox};
use crate::ledger::{PushLog, ZEROS};
use crate::rng::SeededRng;

/// The target and rules for a group of clients.
pub trait Host: Sync {
    /// Whether clients should stop after their current push.
    fn is_over(&self) -> bool;

    /// The current target of client `number`.
    fn target(&self, number: usize) -> Target;

    /// The possible actions. Repeating one makes it more likely.
    fn actions(&self) -> &[PushAction];

    /// Whether branches may be deleted at any moment, also in pushes that do other things.
    fn deletes_freely(&self) -> bool {
        true
    }

    /// Whether the shared branch may be deleted too. Requires [`Host::deletes_freely`].
    fn deletes_shared(&self) -> bool {
        true
    }

    /// Called before a push. The returned guard is held until it ends.
    fn entered(&self) -> impl Future<Output = Option<RwLockReadGuard<'_, ()>>> {
        async { None }
    }

    /// Called after a push to `target`.
    fn ended(&self, target: &Target, succeeded: bool) -> impl Future<Output = ()>;

    /// Approves a deletion if [`Host::deletes_freely`] is false.
    fn may_delete(&self, _branch: &str) -> impl Future<Output = bool> {
        async { true }
    }
}

/// The destination of a push.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The remote URL.
    pub url: String,
    /// Git settings, as `name=value`.
    pub settings: Vec<String>,
}

/// One action of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushAction {
    /// Add a commit to one of its branches.
    StepForward,
    /// Force one of its branches to an older value or to something new.
    Rewrite,
    /// Delete one of its branches.
    Delete,
    /// Delete a branch and recreate it, in two pushes.
    DeleteAndMakeAgain,
    /// Make, move or delete a tag of either kind.
    Tag,
    /// Push that many refs at once.
    Many(usize),
    /// Push a ref beside one that a hook refuses, with `--atomic`.
    RefusedAtomic,
    /// The same without `--atomic`.
    Refused,
    /// Force the branch that all clients share.
    MoveShared,
}

/// A realistic mix of actions, for a [`Host`] whose hook rejects `refs/heads/refused-*`.
pub const TYPICAL_ACTIONS: [PushAction; 12] = [
    PushAction::StepForward,
    PushAction::StepForward,
    PushAction::StepForward,
    PushAction::Rewrite,
    PushAction::Delete,
    PushAction::DeleteAndMakeAgain,
    PushAction::Tag,
    PushAction::Many(12),
    PushAction::RefusedAtomic,
    PushAction::Refused,
    PushAction::MoveShared,
    PushAction::MoveShared,
];

/// One client of one repository. Most branches are its own, one it shares with the others.
#[derive(Debug)]
pub struct Pusher<'a, H> {
    host: &'a H,
    number: usize,
    rng: SeededRng,
    tries: &'a Mutex<PushLog>,
    work: Checkout<'a>,
    tree: String,
    commits: usize,
    /// The client's view of its branches. After an interrupted push it can be stale, and git then rejects the next one.
    tips: BTreeMap<String, Vec<String>>,
}

/// A ref, the object that it is to get (None: to be deleted), and whether by force.
type Change = (String, Option<String>, bool);

impl<'a, H: Host> Pusher<'a, H> {
    /// A client with a work tree of its own in the sandbox.
    pub async fn new(git: &'a Sandbox, host: &'a H, number: usize, rng: SeededRng, tries: &'a Mutex<PushLog>) -> Self {
        let work = git.init(&format!("client-{number}")).await;
        let tree = work.ok(["write-tree"]).await;
        Self { host, number, rng, tries, work, tree, commits: 0, tips: BTreeMap::new() }
    }

    /// Pushes until [`Host::is_over`].
    pub async fn push_until_stopped(mut self) {
        while !self.host.is_over() {
            match *self.rng.pick(self.host.actions()) {
                PushAction::StepForward => self.step_forward().await,
                PushAction::Rewrite => self.rewrite().await,
                PushAction::Delete => self.delete().await,
                PushAction::DeleteAndMakeAgain => self.delete_and_make_again().await,
                PushAction::Tag => self.tag().await,
                PushAction::Many(refs) => self.many(refs).await,
                PushAction::RefusedAtomic => self.with_a_refused_one(&["--atomic"]).await,
                PushAction::Refused => self.with_a_refused_one(&[]).await,
                PushAction::MoveShared => self.move_the_shared_one().await,
            }
        }
    }

    fn branch(&mut self) -> String {
        format!("refs/heads/client-{}/{}", self.number, self.rng.below(3))
    }

    /// Creates a unique commit.
    async fn commit(&mut self, parent: Option<&String>) -> String {
        self.commits += 1;
        let message = format!("{}.{}", self.number, self.commits);
        let mut arguments = vec!["commit-tree", &self.tree, "-m", &message];
        if let Some(parent) = parent {
            arguments.extend(["-p", parent]);
        }
        self.work.ok(arguments).await
    }

    async fn step_forward(&mut self) {
        let branch = self.branch();
        let tip = self.tips.get(&branch).and_then(|tips| tips.last()).cloned();
        let commit = self.commit(tip.as_ref()).await;
        // A push that was cut off may have got through: then this is no fast-forward, and is refused until a rewrite.
        self.push(&[(branch, Some(commit), false)], &[]).await;
    }

    async fn rewrite(&mut self) {
        let branch = self.branch();
        // Back to an older value, or to something new beside it.
        let older = self.tips.get(&branch).and_then(|tips| tips.first()).cloned();
        let value = match older {
            Some(older) if self.rng.one_in(2) => older,
            older => self.commit(older.as_ref()).await,
        };
        self.push(&[(branch, Some(value), true)], &[]).await;
    }

    async fn delete(&mut self) {
        let branch = self.branch();
        let free = self.host.deletes_freely();
        if !free && (self.tips.get(&branch).is_none_or(Vec::is_empty) || !self.host.may_delete(&branch).await) {
            return;
        }
        if free || !self.host.is_over() {
            self.push(&[(branch, None, true)], &[]).await;
        }
    }

    async fn delete_and_make_again(&mut self) {
        let branch = self.branch();
        self.push(&[(branch.clone(), None, true)], &[]).await;
        let commit = self.commit(None).await;
        self.push(&[(branch, Some(commit), true)], &[]).await;
    }

    async fn tag(&mut self) {
        let name = format!("client-{}-{}", self.number, self.rng.below(4));
        let commit = self.commit(None).await;
        let mut value = commit.clone();
        if self.rng.one_in(2) {
            self.work.ok(["tag", "--force", "--annotate", "--message", "a tag", &name, &commit]).await;
            value = self.work.ok(["rev-parse", &format!("refs/tags/{name}")]).await;
        }
        let gone = self.host.deletes_freely() && self.rng.one_in(4);
        self.push(&[(format!("refs/tags/{name}"), (!gone).then_some(value), true)], &[]).await;
    }

    async fn many(&mut self, refs: usize) {
        let commit = self.commit(None).await;
        let mut changes = Vec::new();
        for n in 0..refs {
            let name = format!("refs/heads/many-{}/{n}", self.number);
            // Where one ref is not there to be deleted, git does not push the others either.
            let exists = self.tips.get(&name).is_some_and(|tips| !tips.is_empty());
            let gone = self.host.deletes_freely() && self.rng.one_in(4) && exists;
            changes.push((name, (!gone).then(|| commit.clone()), true));
        }
        self.push(&changes, &[]).await;
    }

    /// The hook of the repository refuses one of them. With `--atomic` the other must not move either.
    async fn with_a_refused_one(&mut self, options: &[&str]) {
        let commit = self.commit(None).await;
        let refused = (format!("refs/heads/refused-{}", self.number), Some(commit.clone()), true);
        let branch = self.branch();
        self.push(&[(branch, Some(commit), true), refused], options).await;
    }

    /// Races with the other clients, so some pushes are rejected for a stale old value.
    async fn move_the_shared_one(&mut self) {
        let commit = self.commit(None).await;
        let gone = self.host.deletes_freely() && self.host.deletes_shared() && self.rng.one_in(8);
        self.push(&[("refs/heads/shared".into(), (!gone).then_some(commit), true)], &[]).await;
    }

    async fn push(&mut self, changes: &[Change], options: &[&str]) {
        let host = self.host;
        let _pushing = host.entered().await;
        let target = host.target(self.number);
        let mut arguments: Vec<String> = Vec::new();
        for setting in &target.settings {
            arguments.extend(["-c".to_owned(), setting.clone()]);
        }
        arguments.extend(["push", "--porcelain"].map(Into::into));
        arguments.extend(options.iter().map(|option| (*option).to_owned()));
        arguments.push(target.url.clone());
        let mut wanted = Vec::new();
        for (name, value, forced) in changes {
            let force = if *forced && value.is_some() { "+" } else { "" };
            arguments.push(format!("{force}{}:{name}", value.as_deref().unwrap_or_default()));
            wanted.push((name.clone(), value.clone().unwrap_or_else(|| ZEROS.into())));
        }
        // Of a push that must not move anything nothing may be told.
        let refused = |name: &str| name.contains("/refused-");
        let nothing_may_move = options.contains(&"--atomic") && wanted.iter().any(|(name, _)| refused(name));
        if !nothing_may_move {
            wanted.retain(|(name, _)| !refused(name));
            self.tries.lock().expect("the list of tries").attempt(&wanted);
        }
        let output = self.work.run(&arguments).await;
        let succeeded = output.status.success();
        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(!nothing_may_move || !succeeded, "{arguments:?}: {stdout}");
        if !nothing_may_move {
            self.tries.lock().expect("the list of tries").note(&wanted, &output);
        }
        host.ended(&target, succeeded).await;
        if succeeded {
            for (name, value) in wanted {
                let tips = self.tips.entry(name).or_default();
                if value == ZEROS { tips.clear() } else { tips.push(value) }
            }
        }
    }
}
