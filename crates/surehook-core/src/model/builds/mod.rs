//! Decides when the build of a push or pull request is missing. Pure.
//!
//! 1. `endpoints/filter/demand` decides whether an endpoint expects a build of a branch, tag or `pull_request` at all.
//! 2. The store gathers each `update` and `status` as [`Reports`]. `attribution` and `rivals` decide which statuses
//!    belong to an update, and `checks` which of those are current. `coverage` adds later updates and the ref's end.
//!    `foreign_build` recognizes another branch's build, and `blocked_runs` an approval in Gitea Actions.
//!    `reporter` classifies the services that report, and `proof` decides whose statuses prove a build.
//! 3. [`Expectation::advance`] applies the deadlines, and `queue` postpones them behind earlier builds.
//! 4. `verdict` decides what becomes of an overdue build. With `usual`, it needs a `precedent` for the update's
//!    `class`, and no entry in `excuses` for its `keys`. `rescue` searches for a reason not to send a withheld webhook.
//!
//! `record` keeps what has built the latest updates, for `proof` and for `stops`, which finds a workflow that has stopped.
//! `sample` compares an endpoint's settings with existing heads, and `unmatched` with its latest builds.

mod attribution;
mod blocked_runs;
mod checks;
mod class;
mod coverage;
pub mod excuses;
mod foreign_build;
pub mod keys;
pub mod precedent;
mod proof;
pub mod pull_request;
mod queue;
pub mod record;
mod reporter;
pub mod rescue;
mod rivals;
pub mod sample;
pub mod status;
pub mod stops;
#[cfg(test)]
mod tests;
pub mod unmatched;
mod update;
pub mod verdict;

use std::collections::{HashMap, HashSet};

use globset::{GlobBuilder, GlobMatcher};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};
use utoipa::ToSchema;
use uuid::Uuid;

pub use self::attribution::{Report, Sighting, SightingKind};
pub use self::class::{UpdateClass, is_only_documentation};
pub use self::coverage::{Coverage, Progress, Reports};
pub use self::proof::UsualCi;
pub use self::queue::{AwaitedBuild, QUEUE_WAIT_MAX, Queue, QueueDecision, QueueEntry, QueuePlace};
pub use self::reporter::ANY_CONTEXT;
pub use self::rivals::{PUSHED_TOGETHER_WITHIN, SharedPush};
pub use self::update::{SkipRequest, Update, UpdateKind, short_ref_name};
use super::pushes::payload::PushEvent;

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
    /// The change has a skip marker, or the forge has skipped its pipeline.
    SkipRequested,
    /// The endpoint's filter for refs or paths leaves it out.
    Filtered,
    /// The CI server answered the webhook that it builds nothing.
    Declined,
    NoPrecedent,
    UnknownPrecedent,
    /// See [`excuses::Excuses`].
    UsuallyUnbuilt,
    /// See [`SkipRequest::LastPush`].
    MayHidePush,
    AwaitsApproval,
    /// See [`Reports::has_doubtful_build`].
    DoubtfulBuild,
    /// Only the fork of the pull request has a pipeline. Its author controls that, so it spares the page, but the build
    /// is not unconfirmed: like a missing one, it fails a wait for its result.
    BuiltInFork,
}

impl Ending {
    /// Whether surehook cannot tell if a build is still to come. A late status then counts.
    pub fn is_unconfirmed(self) -> bool {
        matches!(
            self,
            Self::NoPrecedent
                | Self::UnknownPrecedent
                | Self::UsuallyUnbuilt
                | Self::MayHidePush
                | Self::AwaitsApproval
                | Self::DoubtfulBuild
        )
    }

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
            Self::NoPrecedent => "the CI server is not known to build this kind of update in this repository",
            Self::UnknownPrecedent => "not all of this repository's earlier builds can be read; check the token",
            Self::UsuallyUnbuilt => {
                "the CI server has skipped such updates before; the endpoint lists them as not built"
            }
            Self::MayHidePush => "the last commit asks to skip CI, but an earlier one may have been pushed separately",
            Self::AwaitsApproval => "the build waits for a person's approval",
            Self::DoubtfulBuild => "the commit's only build seems to be that of another ref",
            Self::BuiltInFork => "only the fork has a pipeline, which never counts as a result",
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

/// A glob for contexts. Like contexts, it ignores case. The usual one, `*`, needs no matcher.
pub struct ContextGlob(Option<GlobMatcher>);

impl ContextGlob {
    pub fn parse(text: &str) -> Result<Self, String> {
        if text == ANY_CONTEXT {
            return Ok(Self(None));
        }
        let glob = GlobBuilder::new(text).case_insensitive(true).build().map_err(|error| error.kind().to_string())?;
        Ok(Self(Some(glob.compile_matcher())))
    }

    /// A context such as `test [linux]` also matches itself.
    pub fn matches(&self, context: &str) -> bool {
        self.0.as_ref().is_none_or(|matcher| matcher.is_match(context) || matcher.glob().glob() == context)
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
        !self.is_past_deadline() && next.state == ExpectationState::Missing
    }

    /// Whether its deadline has been dealt with.
    pub fn is_past_deadline(self) -> bool {
        matches!(self.state, ExpectationState::Missing | ExpectationState::Dismissed)
    }

    /// Applies the deadlines. A dismissed build changes only when it reports.
    pub fn advance(self, coverage: Coverage<'_>, limits: Limits, now: Timestamp) -> Self {
        // A later poll or result has shown that its statuses belong to another ref, or prove no build.
        if coverage.has_only_foreign_builds && self.started_at.is_some() && !self.is_past_deadline() {
            return Self {
                state: ExpectationState::Expected,
                started_at: None,
                counted_from: now.max(self.counted_from),
            };
        }

        if self.state == ExpectationState::Finished {
            // A further stage or a rerun gets the whole time for its result.
            let is_awaited = !coverage.has_result() && coverage.ending.is_none() && !coverage.is_optional;
            let Some(pending) = coverage.status.filter(|_| is_awaited) else { return self };
            return Self { state: ExpectationState::Running, counted_from: now.max(pending.created_at), ..self };
        }

        let mut next = Self { started_at: self.started_at.or(coverage.started_at), ..self };
        // A build that starts late gets the whole time for its result.
        if self.is_past_deadline() && next.started_at != self.started_at {
            next.counted_from = now;
        }
        if let Some(approved_at) = coverage.approved_at {
            next.counted_from = next.counted_from.max(approved_at);
        }

        if self.state == ExpectationState::Dismissed && !coverage.has_result() {
            let has_started = next != self && coverage.ending.is_none();
            return if has_started { Self { state: ExpectationState::Running, ..next } } else { self };
        }

        next.state = next.state_at(coverage, limits, now);
        next
    }

    /// The state that the coverage and the deadlines give it, whichever state it had.
    fn state_at(self, coverage: Coverage<'_>, limits: Limits, now: Timestamp) -> ExpectationState {
        let is_overdue = self.due_at(limits).is_some_and(|due_at| due_at <= now);
        if coverage.has_result() {
            ExpectationState::Finished
        } else if coverage.ending.is_some() || (is_overdue && coverage.is_optional) {
            ExpectationState::Dismissed
        } else if is_overdue {
            ExpectationState::Missing
        } else if self.started_at.is_some() {
            ExpectationState::Running
        } else {
            ExpectationState::Expected
        }
    }
}
