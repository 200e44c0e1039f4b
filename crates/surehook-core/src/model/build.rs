//! Decides when the build of a push or pull request is missing. Pure.
//!
//! The store gathers the facts as [`Reports`]. `attribution` and `rivals` decide which statuses belong to an update, and
//! `checks` which of those are current. `coverage` adds later updates and the end of the ref. [`Expectation::advance`] applies
//! the deadlines, and [`Queue::decide`] postpones them while the CI server works on earlier builds.
//! `rescue` decides whether a withheld webhook is sent first.

mod attribution;
mod checks;
mod coverage;
pub mod pull_request;
mod queue;
pub mod rescue;
mod rivals;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use globset::{GlobBuilder, GlobMatcher};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::attribution::{Report, Sighting, SightingKind};
pub use self::coverage::{Coverage, Progress, Reports};
pub use self::queue::{AwaitedBuild, QUEUE_WAIT_MAX, Queue, QueueDecision, QueueEntry, QueuePlace};
pub use self::rivals::{PUSHED_TOGETHER_WITHIN, SharedPush};
use super::event::{OPTIONS_SHORTENED, PushEvent};

/// The progress of a build that an endpoint expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, IntoStaticStr, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ExpectationState {
    Expected,
    Running,
    Finished,
    Missing,
    Dismissed,
}

/// Why a build without a result is no longer expected. It is stored, so names must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Ending {
    RefDeleted,
    Closed,
    Draft,
    Unfollowed,
    /// The endpoint's `expect_pull_requests` leaves it out.
    Excluded,
    NoNewCommits,
    OutOfScope,
    /// The endpoint has `skip_ci`, and the change has a skip marker.
    SkipRequested,
    /// The endpoint's filter for refs or paths leaves it out.
    Filtered,
    /// The CI server answered the webhook with `Pipeline-Filtered: true`.
    Declined,
}

impl Ending {
    pub fn describe(self) -> &'static str {
        match self {
            Self::RefDeleted => "the ref was deleted",
            Self::Closed => "the pull request was closed",
            Self::Draft => "the pull request is a draft",
            Self::Unfollowed => "the repository is no longer followed",
            Self::Excluded => "the endpoint expects no build of this pull request",
            Self::NoNewCommits => "there was no new commit to build",
            Self::OutOfScope => "the repository is no longer in the endpoint's scopes",
            Self::SkipRequested => "the change asks to skip CI",
            Self::Filtered => "the change does not pass the endpoint's filters",
            Self::Declined => "the CI server answered that its own filters skip the change",
        }
    }
}

/// Orders the pushes of a repository: the time, then the sequence number.
pub(crate) type PushOrder = (Timestamp, i64);

/// A push, or a head of a pull request, that a CI server can build.
#[derive(Clone, Debug)]
pub struct BuildTarget {
    pub event_id: Uuid,
    pub repository_id: Uuid,
    pub ref_name: String,
    /// For an annotated tag, the tag object.
    pub after_sha: String,
    pub commit_sha: String,
    /// 0 for a pull request.
    pub sequence: i64,
    pub pushed_at: Timestamp,
}

impl BuildTarget {
    pub fn is_pull_request(&self) -> bool {
        self.sequence == 0
    }

    pub fn order(&self) -> PushOrder {
        (self.pushed_at, self.sequence)
    }

    fn names(&self, sha: &str) -> bool {
        sha == self.commit_sha || sha == self.after_sha
    }
}

/// What an update asks of a CI server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateKind {
    /// A fast-forward, or a new head of a pull request. It needs its own build.
    Advance,
    /// It needs its own build, although its commit is usually old.
    Tag,
    /// A branch that is created or forced, or a pull request that is reopened or leaves draft. Any build of its commit
    /// will do.
    Reset,
    /// A reset that lists no commits, so a CI server may rightly build nothing.
    NoCommits,
}

/// A [`BuildTarget`] with the facts that decide which statuses count for it.
#[derive(Clone, Debug)]
pub struct Update {
    pub target: BuildTarget,
    pub kind: UpdateKind,
    /// The name by which a forge attributes a build to it: its branch or tag, or a pull request's source branch.
    pub branch: String,
    pub is_from_fork: bool,
    /// It happened between this time and `target.pushed_at`, when surehook learned of it.
    pub earliest_at: Timestamp,
    /// The other commits that it brought.
    pub inner_commits: Vec<String>,
}

impl Update {
    /// `None` for a deletion, and for a ref that leads to no commit.
    pub fn of_push(event_id: Uuid, pushed_at: Timestamp, push: PushEvent) -> Option<Self> {
        let is_complete = push.incomplete.iter().all(|reason| reason == OPTIONS_SHORTENED);
        let kind = match push.total_commits {
            _ if push.tag().is_some() => UpdateKind::Tag,
            _ if !push.created && !push.forced => UpdateKind::Advance,
            0 if is_complete => UpdateKind::NoCommits,
            _ => UpdateKind::Reset,
        };
        let branch = push.short_name().to_owned();
        let unread = (!push.incomplete.is_empty()).then(|| push.after.clone());
        let commit_sha = push.head_commit.map(|commit| commit.id).or(unread).filter(|_| !push.deleted)?;
        let inner_commits = push.commits.into_iter().map(|commit| commit.id).filter(|id| *id != commit_sha).collect();
        let target = BuildTarget {
            event_id,
            repository_id: push.repository.id,
            ref_name: push.name,
            after_sha: push.after,
            commit_sha,
            sequence: push.sequence,
            pushed_at,
        };
        Some(Self { target, kind, branch, is_from_fork: false, earliest_at: pushed_at, inner_commits })
    }

    /// For a target whose event has expired. Only the statuses that follow it count.
    pub fn of_expired(target: BuildTarget) -> Self {
        let name = target.ref_name.as_str();
        let branch = name.strip_prefix("refs/heads/").or(name.strip_prefix("refs/tags/")).unwrap_or(name).to_owned();
        let earliest_at = target.pushed_at;
        Self { target, kind: UpdateKind::Tag, branch, is_from_fork: false, earliest_at, inner_commits: Vec::new() }
    }

    /// Every object whose statuses can concern it.
    pub fn commits(&self) -> impl Iterator<Item = &String> {
        [&self.target.commit_sha, &self.target.after_sha].into_iter().chain(&self.inner_commits)
    }
}

/// The descendants of commits, as far as the payloads of pushes show them.
#[derive(Default)]
pub struct History(HashMap<String, Vec<String>>);

impl History {
    pub fn add(&mut self, push: &PushEvent) {
        let mut link = |from: &str, to: &str| self.0.entry(from.to_owned()).or_default().push(to.to_owned());
        if !(push.forced || push.created || push.deleted) {
            link(&push.before, &push.after);
        }
        // An annotated tag and its commit stand for each other.
        if let Some(head) = &push.head_commit {
            link(&head.id, &push.after);
            link(&push.after, &head.id);
        }
        for commit in push.commits.iter().chain(&push.head_commit) {
            for parent in &commit.parents {
                link(parent, &commit.id);
            }
        }
    }

    /// The commits that are known to contain the pushed one.
    pub fn containing(mut self, push: &BuildTarget) -> HashSet<String> {
        let mut found = HashSet::new();
        let mut next = vec![push.commit_sha.clone(), push.after_sha.clone()];
        while let Some(sha) = next.pop() {
            next.extend(self.0.remove(&sha).unwrap_or_default());
            found.insert(sha);
        }
        found
    }
}

/// A glob for contexts. Like contexts, it ignores case.
pub struct ContextGlob(GlobMatcher);

impl ContextGlob {
    pub fn parse(text: &str) -> Result<Self, String> {
        let glob = GlobBuilder::new(text).case_insensitive(true).build().map_err(|error| error.kind().to_string())?;
        Ok(Self(glob.compile_matcher()))
    }

    /// A context such as `test [linux]` also matches itself.
    pub fn matches(&self, context: &str) -> bool {
        self.0.is_match(context) || self.0.glob().glob() == context
    }
}

/// The part of an expectation that changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expectation {
    pub state: ExpectationState,
    pub started_at: Option<Timestamp>,
    /// The start of both deadlines.
    pub counted_from: Timestamp,
}

/// The seconds allowed for a first status, and for a result.
pub(crate) type Limits = (i32, Option<i32>);

impl Expectation {
    /// The next deadline, if one applies.
    pub fn due_at(self, (within_s, result_within_s): Limits) -> Option<Timestamp> {
        let first = self.started_at.is_none().then_some(within_s);
        let seconds = first.into_iter().chain(result_within_s).min()?;
        self.counted_from.checked_add(SignedDuration::from_secs(seconds.into())).ok()
    }

    /// Whether the change to `next` is a new miss.
    pub fn becomes_missing(self, next: Self) -> bool {
        self.state != ExpectationState::Missing && next.state == ExpectationState::Missing
    }

    /// The only place where a build becomes missing.
    pub fn advance(self, coverage: Coverage<'_>, limits: Limits, now: Timestamp) -> Self {
        if self.state == ExpectationState::Finished {
            // A further stage or a rerun gets the whole time for its result.
            let is_awaited = !coverage.has_result() && coverage.ending.is_none() && !coverage.is_optional;
            let Some(pending) = coverage.status.filter(|_| is_awaited) else { return self };
            return Self { state: ExpectationState::Running, counted_from: now.max(pending.created_at), ..self };
        }
        let mut next = Self { started_at: self.started_at.or(coverage.started_at), ..self };
        // A build that starts late gets the whole time for its result.
        if self.state == ExpectationState::Missing && next.started_at != self.started_at {
            next.counted_from = now;
        }
        next.state = match next.due_at(limits) {
            _ if coverage.has_result() => ExpectationState::Finished,
            _ if coverage.ending.is_some() => ExpectationState::Dismissed,
            Some(due_at) if due_at <= now && coverage.is_optional => ExpectationState::Dismissed,
            Some(due_at) if due_at <= now => ExpectationState::Missing,
            _ if next.started_at.is_some() => ExpectationState::Running,
            _ => ExpectationState::Expected,
        };
        next
    }
}
