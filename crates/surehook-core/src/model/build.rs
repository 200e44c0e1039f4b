//! Decides which commit statuses cover a push, and when its build is missing. Pure.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap, HashSet};

use globset::{GlobBuilder, GlobMatcher};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};
use utoipa::ToSchema;
use uuid::Uuid;

use super::event::PushEvent;
use super::status::{CommitStatus, StatusState, decisive};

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

/// Orders the pushes of a repository: the time, then the sequence number.
pub(crate) type PushOrder = (Timestamp, i64);

/// A push that a CI server can build.
#[derive(Clone, Debug)]
pub struct BuildTarget {
    pub event_id: Uuid,
    pub repository_id: Uuid,
    pub ref_name: String,
    /// For an annotated tag, the tag object.
    pub after_sha: String,
    pub commit_sha: String,
    pub sequence: i64,
    pub pushed_at: Timestamp,
}

impl BuildTarget {
    /// `None` for a deletion, and for a ref that leads to no commit.
    pub fn of(event_id: Uuid, pushed_at: Timestamp, push: PushEvent) -> Option<Self> {
        let unread = (!push.incomplete.is_empty()).then(|| push.after.clone());
        let commit_sha = push.head_commit.map(|commit| commit.id).or(unread).filter(|_| !push.deleted)?;
        let repository_id = push.repository.id;
        let ref_name = push.name;
        let after_sha = push.after;
        Some(Self { event_id, repository_id, ref_name, after_sha, commit_sha, sequence: push.sequence, pushed_at })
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
    fn matches(&self, context: &str) -> bool {
        self.0.is_match(context) || self.0.glob().glob() == context
    }
}

/// The statuses that may cover some pushes to one ref.
#[derive(Clone, Default)]
pub struct Reports {
    /// Those of the pushes' own commits.
    pub own: Vec<CommitStatus>,
    /// Those of the commits that each push to the ref brought, reported after that push.
    pub by_push: BTreeMap<PushOrder, Vec<CommitStatus>>,
    /// The possible error in the difference between the times of two statuses.
    pub time_error: SignedDuration,
}

/// What was reported about one commit or push.
#[derive(Clone, Copy)]
pub struct Progress<'a> {
    pub(crate) status: &'a CommitStatus,
    pub(crate) started_at: Timestamp,
}

/// The evidence that a push was built.
#[derive(Clone, Copy)]
pub struct Coverage<'a> {
    pub own: Option<Progress<'a>>,
    /// The status that decides the state. It can be that of a later push, because CI servers combine and cancel builds.
    pub status: Option<&'a CommitStatus>,
    pub started_at: Option<Timestamp>,
}

impl Reports {
    /// Keeps the statuses whose context matches. An invalid glob matches nothing.
    pub fn matching(mut self, glob: &str) -> Self {
        let glob = ContextGlob::parse(glob).ok();
        for statuses in self.by_push.values_mut().chain([&mut self.own]) {
            statuses.retain(|status| glob.as_ref().is_some_and(|glob| glob.matches(&status.context)));
        }
        self.by_push.retain(|_, statuses| !statuses.is_empty());
        self
    }

    /// Keeps, of the statuses of later pushes, those of these commits.
    pub fn limited_to(mut self, commits: &HashSet<String>) -> Self {
        for statuses in self.by_push.values_mut() {
            statuses.retain(|status| commits.contains(&status.sha));
        }
        self
    }

    /// Prefers the push's own result, then the first result of a later push, then a pending status.
    pub fn coverage(&self, push: &BuildTarget) -> Coverage<'_> {
        let own = self.own.iter().filter(|status| {
            (status.sha == push.commit_sha || status.sha == push.after_sha) && status.created_at >= push.pushed_at
        });
        let own = Progress::of(own);
        let later = self.by_push.range((push.pushed_at, push.sequence.saturating_add(1))..);
        let mut later = later.filter_map(|(_, statuses)| Progress::of(statuses.iter()));
        // A build that still reports after that result was neither combined nor canceled.
        let is_outlasted = |later: &Progress<'_>| {
            own.is_some_and(|own| own.status.created_at.duration_since(later.status.created_at) > self.time_error)
        };
        let result = later.clone().find(|later| later.has_result() && !is_outlasted(later));
        let later = result.or_else(|| later.next());
        let status = own.filter(Progress::has_result).or(result).or(own).or(later).map(|progress| progress.status);
        let started_at = own.iter().chain(&later).map(|progress| progress.started_at).min();
        Coverage { own, status, started_at }
    }
}

impl<'a> Progress<'a> {
    /// `statuses` are in the order of their ids.
    fn of(statuses: impl Iterator<Item = &'a CommitStatus> + Clone) -> Option<Self> {
        let started_at = statuses.clone().map(|status| status.created_at).min()?;
        let latest: HashMap<_, _> = statuses.map(|status| (status.context.to_lowercase(), status)).collect();
        Some(Self { status: decisive(latest.into_values())?, started_at })
    }

    pub fn has_result(&self) -> bool {
        self.status.state != StatusState::Pending
    }
}

impl Coverage<'_> {
    pub fn has_result(self) -> bool {
        self.status.is_some_and(|status| status.state != StatusState::Pending)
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

    /// The only place where a build becomes missing.
    pub fn advance(self, coverage: Coverage<'_>, limits: Limits, now: Timestamp) -> Self {
        if self.state == ExpectationState::Finished {
            // A further stage or a rerun gets the whole time for its result.
            let Some(pending) = coverage.status.filter(|_| !coverage.has_result()) else { return self };
            return Self { state: ExpectationState::Running, counted_from: now.max(pending.created_at), ..self };
        }
        let mut next = Self { started_at: self.started_at.or(coverage.started_at), ..self };
        // A build that starts late gets the whole time for its result.
        if self.state == ExpectationState::Missing && next.started_at != self.started_at {
            next.counted_from = now;
        }
        next.state = match next.due_at(limits) {
            _ if coverage.has_result() => ExpectationState::Finished,
            Some(due_at) if due_at <= now => ExpectationState::Missing,
            _ if next.started_at.is_some() => ExpectationState::Running,
            _ => ExpectationState::Expected,
        };
        next
    }
}
