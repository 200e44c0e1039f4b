//! Draws what people do in one repository. Only a release bot's pushes depend on what the CI server runs.

use std::collections::{BTreeMap, BTreeSet};

use surehook_testkit::rng::SeededRng;

use self::Intent::{
    Approve, Branch, FastForward, ForceBack, Merge, Note, OpenPull, Push, Release, RollBack, RunByHand, Tag,
};

pub(super) const MAIN: &str = "refs/heads/main";
const RELEASE: &str = "refs/heads/release/1";
const TOPIC: &str = "refs/heads/topic";
const FIX: &str = "refs/heads/fix";
const IDEA: &str = "refs/heads/idea";
pub(super) const BOT: &str = "releaser";
const TEAM: &[&str] = &["ada", "ada", "grace"];

/// A scene is one of these, at times with a further action. Independent actions would seldom meet in a short story.
const ROUTINES: &[&[Intent]] = &[
    &[Push(MAIN)],
    &[Push(MAIN)],
    &[Push(MAIN), Push(MAIN)],
    &[Push(MAIN), RunByHand],
    &[Push(MAIN), RunByHand, RollBack],
    &[Push(MAIN), RollBack],
    &[Push(MAIN), ForceBack],
    &[Push(MAIN), Tag],
    &[Push(MAIN), Note],
    &[Push(MAIN), Branch(IDEA)],
    &[Push(MAIN), Branch(IDEA)],
    &[Push(RELEASE)],
    &[Push(FIX)],
    &[Push(TOPIC)],
    &[Push(TOPIC), FastForward],
    &[Push(TOPIC), OpenPull],
    &[Push(TOPIC), OpenPull, Approve],
    &[Push(TOPIC), OpenPull, Merge],
    &[Push(TOPIC), OpenPull, Push(TOPIC)],
    &[Push(TOPIC), OpenPull, Push(TOPIC)],
    &[ForceBack],
    &[Tag],
    &[Tag, Tag],
    &[Tag, Push(MAIN), Tag],
];
const FURTHER_ACTIONS: &[Intent] =
    &[Push(MAIN), Push(TOPIC), Branch(FIX), Branch(RELEASE), Merge, FastForward, Tag, RunByHand, RollBack, Approve];

/// An index into [`People::commits`].
pub(super) type CommitNumber = usize;

#[derive(Clone)]
pub(super) struct Commit {
    pub(super) parents: Vec<CommitNumber>,
    /// The one file that it adds.
    pub(super) path: String,
    pub(super) message: &'static str,
    /// Also its pusher.
    pub(super) author: &'static str,
}

pub(super) enum Action {
    Change(Vec<RefChange>),
    /// Starts a pipeline for this head of `main`.
    RunByHand(CommitNumber),
    /// Restarts the last pipeline of `main` for a commit that is older than this head.
    RollBack(CommitNumber),
    /// Approves the newest pipeline, if it waits for that.
    Approve,
}

#[derive(Clone)]
pub(super) struct RefChange {
    pub(super) ref_name: String,
    pub(super) before: Option<CommitNumber>,
    pub(super) after: CommitNumber,
    /// The commits that the forge's webhook lists, newest first.
    pub(super) commits: Vec<CommitNumber>,
    /// It is a branch whose new head has a skip marker.
    pub(super) has_skip_marker: bool,
    pub(super) is_forced: bool,
    pub(super) is_documentation: bool,
    pub(super) pusher: &'static str,
    /// That of its head.
    pub(super) author: &'static str,
    pub(super) pull: Option<PullChange>,
}

#[derive(Clone, Copy)]
pub(super) struct PullChange {
    pub(super) number: usize,
    pub(super) branch: &'static str,
    /// In GitHub's spelling.
    pub(super) action: &'static str,
}

/// The refs that are precedents for each other. A story has only one release branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RefKind {
    Main,
    Release,
    Ordinary,
    Tag,
    PullRequest,
}

impl RefKind {
    pub(super) fn of(ref_name: &str) -> Self {
        match ref_name {
            MAIN => Self::Main,
            RELEASE => Self::Release,
            _ if ref_name.starts_with("refs/tags/") => Self::Tag,
            _ if ref_name.starts_with("refs/pull/") => Self::PullRequest,
            _ => Self::Ordinary,
        }
    }

    pub(super) fn is_branch(self) -> bool {
        !matches!(self, Self::Tag | Self::PullRequest)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Intent {
    Push(&'static str),
    /// A push to `main` with a skip marker.
    Note,
    /// The push to `main` with which a pipeline ends.
    Release,
    /// Creates a branch at the head of `main`.
    Branch(&'static str),
    OpenPull,
    Merge,
    FastForward,
    Tag,
    ForceBack,
    RunByHand,
    RollBack,
    Approve,
}

pub(super) struct People {
    rng: SeededRng,
    actor: &'static str,
    pub(super) commits: Vec<Commit>,
    /// The values that each ref has had, oldest first.
    values: BTreeMap<String, Vec<CommitNumber>>,
    tags: usize,
    pulls: usize,
    is_pull_open: bool,
}

impl People {
    pub(super) fn new(rng: SeededRng) -> Self {
        Self {
            rng,
            actor: TEAM[0],
            commits: Vec::new(),
            values: BTreeMap::new(),
            tags: 0,
            pulls: 0,
            is_pull_open: false,
        }
    }

    /// The work before surehook is connected.
    pub(super) fn draw_history(&mut self) -> Vec<Intent> {
        let mut history = vec![Push(MAIN), Tag, Push(MAIN), Push(RELEASE), Push(FIX)];
        history.retain(|intent| matches!(intent, Push(MAIN)) || !self.rng.one_in(3));
        history
    }

    pub(super) fn draw_scene(&mut self) -> Vec<Intent> {
        let mut intents = self.rng.pick(ROUTINES).to_vec();
        if self.rng.one_in(4) {
            intents.push(*self.rng.pick(FURTHER_ACTIONS));
        }
        intents
    }

    /// `None` if the repository's state does not allow it.
    pub(super) fn act(&mut self, intent: Intent) -> Option<Action> {
        self.actor = if matches!(intent, Release) { BOT } else { *self.rng.pick(TEAM) };
        let main = self.head(MAIN);
        let changes = match intent {
            Push(branch) => self.push(branch),
            Note | Release => {
                let head = self.commit(vec![main?], if self.actor == BOT { "Release" } else { "Add a note [skip ci]" });
                vec![self.set(MAIN, head)]
            }
            Branch(branch) if self.head(branch).is_some() => return None,
            Branch(branch) => vec![self.set(branch, main?)],
            OpenPull if self.is_pull_open => return None,
            OpenPull => {
                self.pulls += 1;
                vec![self.change_pull("opened")]
            }
            Merge | FastForward => self.merge(matches!(intent, FastForward))?,
            Tag => {
                self.tags += 1;
                vec![self.set(&format!("refs/tags/v1.{}.0", self.tags), main?)]
            }
            ForceBack => {
                let older = *self.values[MAIN].iter().rfind(|value| Some(**value) < main)?;
                vec![RefChange { is_forced: true, ..self.set(MAIN, older) }]
            }
            RunByHand => return main.map(Action::RunByHand),
            RollBack => return main.map(Action::RollBack),
            Approve => return Some(Action::Approve),
        };
        Some(Action::Change(changes))
    }

    fn push(&mut self, branch: &str) -> Vec<RefChange> {
        let mut parents = Vec::from_iter(self.head(branch).or(self.head(MAIN)));
        if self.rng.one_in(3) {
            parents = vec![self.commit(parents, "Prepare a change")];
        }
        let message = if self.rng.one_in(8) { "Make a change [skip ci]" } else { "Make a change" };
        let head = self.commit(parents, message);
        let mut changes = vec![self.set(branch, head)];
        if branch == TOPIC && self.is_pull_open {
            changes.push(self.change_pull("synchronize"));
        }
        changes
    }

    fn merge(&mut self, prefers_fast_forward: bool) -> Option<Vec<RefChange>> {
        let main = self.head(MAIN)?;
        let topic = self.head(TOPIC).filter(|topic| !self.reachable(vec![main]).contains(topic))?;
        let is_fast_forward = prefers_fast_forward && self.reachable(vec![topic]).contains(&main);
        let head = if is_fast_forward { topic } else { self.commit(vec![main, topic], "Merge the topic") };
        let mut changes = vec![self.set(MAIN, head)];
        if self.is_pull_open {
            changes.push(self.change_pull("closed"));
        }
        Some(changes)
    }

    fn change_pull(&mut self, action: &'static str) -> RefChange {
        self.is_pull_open = action != "closed";
        let pull = PullChange { number: self.pulls, branch: TOPIC.trim_start_matches("refs/heads/"), action };
        let head = self.head(TOPIC).unwrap();
        let merged = self.reachable(Vec::from_iter(self.head(MAIN)));
        let is_documentation = self.is_documentation(&Vec::from_iter(&self.reachable(vec![head]) - &merged));
        RefChange { pull: Some(pull), is_documentation, ..self.set(&format!("refs/pull/{}/head", pull.number), head) }
    }

    fn commit(&mut self, parents: Vec<CommitNumber>, message: &'static str) -> CommitNumber {
        let number = self.commits.len();
        let directory = if self.actor == BOT { "src" } else { *self.rng.pick(&["src", "src", "docs"]) };
        // Each file has its own extension, so that `usual` does not take repeated losses for a path filter.
        let path = format!("{directory}/file.{number}");
        self.commits.push(Commit { parents, path, message, author: self.actor });
        number
    }

    fn set(&mut self, ref_name: &str, after: CommitNumber) -> RefChange {
        let before = self.head(ref_name);
        let is_branch = RefKind::of(ref_name).is_branch();
        let known = match before {
            Some(before) if is_branch => self.reachable(vec![before]),
            _ => self.reachable(self.values.keys().filter_map(|name| self.head(name)).collect()),
        };
        let commits: Vec<_> =
            self.reachable(vec![after]).into_iter().rev().filter(|commit| !known.contains(commit)).collect();
        self.values.entry(ref_name.to_owned()).or_default().push(after);
        let has_skip_marker = is_branch && self.commits[after].message.contains("[skip ci]");
        RefChange {
            ref_name: ref_name.into(),
            before,
            after,
            is_documentation: self.is_documentation(&commits),
            pusher: self.actor,
            author: self.commits[after].author,
            commits,
            has_skip_marker,
            is_forced: false,
            pull: None,
        }
    }

    fn is_documentation(&self, commits: &[CommitNumber]) -> bool {
        !commits.is_empty() && commits.iter().all(|commit| self.commits[*commit].path.starts_with("docs/"))
    }

    pub(super) fn head(&self, ref_name: &str) -> Option<CommitNumber> {
        self.values.get(ref_name)?.last().copied()
    }

    fn reachable(&self, mut heads: Vec<CommitNumber>) -> BTreeSet<CommitNumber> {
        let mut found = BTreeSet::new();
        while let Some(commit) = heads.pop() {
            if found.insert(commit) {
                heads.extend(&self.commits[commit].parents);
            }
        }
        found
    }
}
