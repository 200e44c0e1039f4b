//! Describes an update by the facts for which a CI server commonly skips it: its class, who made it, and what it changes.
//!
//! A push to `main` in which `release-bot` changes `CHANGELOG.md` and `src/app/version.py` has two keys:
//! (`main`, `release-bot`, `CHANGELOG.md`) and (`main`, `release-bot`, `src/**/*.py`).

use std::collections::{BTreeMap, BTreeSet};

use super::class::UpdateClass;
use super::update::{WORKFLOW_ACCOUNTS, changed_paths, first_parents};
use crate::model::pushes::payload::{Commit, PushEvent};
use crate::text::shortened;

/// An update with more keys counts as one whose paths are unknown.
const KEYS_PER_UPDATE_MAX: usize = 100;
const LONE_AREAS_MAX: usize = 3;
const TEXT_BYTES_MAX: usize = 200;
/// The area of [`UpdateKeys::in_any_area`].
const ANY_AREA: &str = "**";
/// An account is taken for a bot if its name has one of these words.
const BOT_WORDS: [&str; 5] = ["bot", "robot", "actions", "dependabot", "renovate"];

/// One area that one person has changed. It is stored, so the spelling of areas must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChangeKey {
    /// The committer's name. For a pull request, its author if that is a bot, and otherwise empty.
    pub person: String,
    /// A top-level file, or a top-level directory with a file extension. Empty for a tag or an empty commit.
    pub area: String,
}

/// The keys of one update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpdateKeys {
    pub class: UpdateClass,
    /// Empty if its paths are unknown.
    pub keys: BTreeSet<ChangeKey>,
}

/// The keys of an event, in which a poll may have combined a built push with a later one.
#[derive(Clone, Debug)]
pub struct EventKeys {
    /// Of the commits that depend on a build of the head.
    pub head: UpdateKeys,
    /// Of the earlier commits, if those have a build of their own.
    pub built_earlier: Option<UpdateKeys>,
}

/// What `--remember` needs to know about an update whose build has never started.
#[derive(Clone, Debug)]
pub struct MissedUpdate {
    pub keys: UpdateKeys,
    /// The contexts that have reported in place of the usual CI server. If there are any, they are accepted instead of the keys.
    pub unrecognized_contexts: Vec<String>,
}

impl ChangeKey {
    /// The key without its person, unless that can be the reason for a skipped build, as for a bot or an empty commit.
    pub(crate) fn shared(&self) -> Self {
        let is_personal = self.area.is_empty() || is_bot(&self.person);
        Self { person: if is_personal { self.person.clone() } else { String::new() }, area: self.area.clone() }
    }

    /// The key of its whole top-level directory. That of a top-level file stays as it is.
    pub(crate) fn widened(&self) -> Self {
        let area = self.area.split_inclusive('/').next().unwrap_or_default();
        Self { person: self.person.clone(), area: area.to_owned() }
    }
}

impl MissedUpdate {
    /// For an operator who knows that the contexts are those of bots. `None` if the keys are unknown.
    pub fn without_contexts(self) -> Option<Self> {
        (!self.keys.keys.is_empty()).then_some(Self { unrecognized_contexts: Vec::new(), ..self })
    }

    /// The updates that open no alert once it is remembered.
    pub fn describe(&self) -> String {
        match self.unrecognized_contexts.as_slice() {
            [] => self.keys.describe(),
            contexts => describe_accepted(contexts),
        }
    }
}

/// The updates that open no alert because these contexts count as those of a CI server.
pub fn describe_accepted<'c>(contexts: impl IntoIterator<Item = &'c String>) -> String {
    let contexts = Vec::from_iter(contexts.into_iter().map(String::as_str));
    format!("updates with a status of {}, which counts as a CI", contexts.join(" or "))
}

impl EventKeys {
    /// `built_head` is the newest commit beneath the head that has a build of its own.
    pub fn of_push(push: &PushEvent, built_head: Option<&str>) -> Self {
        let class = UpdateClass::of(&push.name, push.repository.default_branch.as_deref());
        if let Some(commit) = push.head_commit.as_ref().filter(|_| class.is_tag()) {
            return UpdateKeys::of_change(class, &commit.committer.name, []).into();
        }

        // A merge commit lists all the files that it brings, so the first parents are enough.
        let commits = Vec::from_iter(first_parents(push));
        if !shows_all_changes(push, &commits) {
            return UpdateKeys::unknown(class).into();
        }

        let built = commits.iter().position(|commit| Some(commit.id.as_str()) == built_head);
        let (later, earlier) = commits.split_at(built.unwrap_or(commits.len()));
        Self {
            head: UpdateKeys::of_commits(class.clone(), later),
            built_earlier: built.map(|_| UpdateKeys::of_commits(class, earlier)),
        }
    }
}

impl From<UpdateKeys> for EventKeys {
    fn from(head: UpdateKeys) -> Self {
        Self { head, built_earlier: None }
    }
}

impl UpdateKeys {
    pub fn unknown(class: UpdateClass) -> Self {
        Self { class, keys: BTreeSet::new() }
    }

    /// For an update in which one person has changed these paths.
    pub fn of_change<'p>(class: UpdateClass, person: &str, paths: impl IntoIterator<Item = &'p String>) -> Self {
        Self::limited(class, keys_of(person, paths))
    }

    /// People share their keys, because a CI server treats their pull requests alike.
    pub fn of_pull_request(author: Option<&str>, paths: Option<&[String]>) -> Self {
        let bot = author.filter(|name| is_bot(name)).unwrap_or_default();
        match paths {
            // A pull request that was merged before it was read seems to change nothing.
            None | Some([]) => Self::unknown(UpdateClass::PullRequest),
            Some(paths) => Self::of_change(UpdateClass::PullRequest, bot, paths),
        }
    }

    /// The updates that have no other keys, as in "pushes to main committed by Ada that change only Cargo.toml".
    pub fn describe(&self) -> String {
        let mut by_person: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for key in &self.keys {
            by_person.entry(&key.person).or_default().push(&key.area);
        }
        Vec::from_iter(by_person.iter().map(|(person, areas)| self.describe_person(person, areas))).join("; ")
    }

    /// One key for whatever a workflow's account commits. `None` if anybody else has a part in the update.
    pub(crate) fn in_any_area(&self) -> Option<Self> {
        let person = &self.keys.first()?.person;
        let is_by_workflow =
            WORKFLOW_ACCOUNTS.contains(&person.as_str()) && self.keys.iter().all(|key| key.person == *person);
        let key = ChangeKey { person: person.clone(), area: ANY_AREA.to_owned() };
        is_by_workflow.then(|| Self { class: self.class.clone(), keys: BTreeSet::from([key]) })
    }

    /// Whether a bot has a part in the update.
    pub(crate) fn has_bot(&self) -> bool {
        self.keys.iter().any(|key| is_bot(&key.person))
    }

    /// One shared key for all that it changes, if that is one area, or a few of one directory, such as a manifest and its
    /// lock file.
    pub(crate) fn lone_key(&self) -> Option<ChangeKey> {
        let keys = BTreeSet::from_iter(self.keys.iter().map(ChangeKey::shared));
        let first = keys.first()?;
        if keys.len() > LONE_AREAS_MAX || keys.iter().any(|key| key.widened() != first.widened()) {
            return None;
        }

        let areas = Vec::from_iter(keys.iter().map(|key| key.area.as_str()));
        Some(ChangeKey { person: first.person.clone(), area: areas.join(", ") })
    }

    /// The top-level directories of its areas. `None` if its paths are unknown.
    pub(crate) fn directories(&self) -> Option<BTreeSet<String>> {
        let directories = self.keys.iter().filter_map(|key| key.area.split_once('/'));
        (!self.keys.is_empty()).then(|| directories.map(|(directory, _)| directory.to_owned()).collect())
    }

    fn describe_person(&self, person: &str, areas: &[&str]) -> String {
        let updates = self.class.describe();
        let subject = match self.class {
            UpdateClass::Tag(_) => return format!("{updates} on commits by {person}"),
            UpdateClass::PullRequest if person.is_empty() => format!("{updates} by any person"),
            UpdateClass::PullRequest => format!("{updates} by {person}"),
            _ => format!("{updates} committed by {person}"),
        };

        match areas {
            [ANY_AREA] => subject,
            [""] => format!("{subject} that change no file"),
            ["", others @ ..] => format!("{subject} that change no file, or only {}", others.join(", ")),
            _ => format!("{subject} that change only {}", areas.join(", ")),
        }
    }

    /// Each commit keeps its own committer, so a bot's commit cannot excuse a person's beneath it.
    fn of_commits(class: UpdateClass, commits: &[&Commit]) -> Self {
        let keys = commits.iter().flat_map(|commit| keys_of(&commit.committer.name, changed_paths(commit)));
        Self::limited(class, keys.collect())
    }

    fn limited(class: UpdateClass, keys: BTreeSet<ChangeKey>) -> Self {
        if keys.len() > KEYS_PER_UPDATE_MAX { Self::unknown(class) } else { Self { class, keys } }
    }
}

/// Whether the files of these first parents, newest first, are all that the push changes.
fn shows_all_changes(push: &PushEvent, commits: &[&Commit]) -> bool {
    let base = commits.last().and_then(|oldest| oldest.parents.first());
    let has_older_commits = push.commits.iter().any(|commit| Some(&commit.id) == base);
    let discards_commits = push.forced && !push.created;
    push.lists_all_files() && !push.commits.is_empty() && !has_older_commits && !discards_commits
}

fn keys_of<'p>(person: &str, paths: impl IntoIterator<Item = &'p String>) -> BTreeSet<ChangeKey> {
    let mut areas = BTreeSet::from_iter(paths.into_iter().map(|path| area_of(path)));
    if areas.is_empty() {
        areas.insert(String::new());
    }
    areas.iter().map(|area| ChangeKey { person: printable(person), area: printable(area) }).collect()
}

fn area_of(path: &str) -> String {
    let Some((directory, rest)) = path.split_once('/') else { return path.to_owned() };
    let name = rest.rsplit('/').next().unwrap_or(rest);
    match name.rsplit_once('.') {
        Some((_, extension)) => format!("{directory}/**/*.{extension}"),
        None => format!("{directory}/** (no extension)"),
    }
}

fn printable(text: &str) -> String {
    shortened(text, TEXT_BYTES_MAX).0.replace(char::is_control, " ")
}

fn is_bot(name: &str) -> bool {
    let mut words = name.split(|character: char| !character.is_alphabetic());
    words.any(|word| BOT_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word)))
}
