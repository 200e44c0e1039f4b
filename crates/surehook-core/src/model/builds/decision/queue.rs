//! Decides whether a build waits in its CI server's queue, which postpones its deadlines.
//!
//! A CI server does not show its queue, so the statuses of the builds *ahead* stand for it: those that were delivered
//! earlier to an endpoint on the same host. While they start and end, the queue moves. Later deliveries postpone
//! nothing, so a build that the CI server has passed becomes missing one deadline after the last build ahead,
//! however busy the server is.
//!
//! For example, the deadline is 5 minutes, and a CI server with one worker gets pushes to three branches at 9:00. It
//! builds the first until 9:04, and the second until 9:08. The third has no status at 9:05, but the queue is moving.
//! It becomes missing only if it still has none at 9:13.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::deadlines::{Expectation, ExpectationState};
use crate::model::builds::facts::sightings::are_pushed_together;
use crate::model::builds::facts::update::{BuildTarget, REPORT_DELAY_MAX};
use crate::model::builds::labels::coverage::Coverage;
use crate::model::builds::policy::Limits;

/// The longest time by which a queue postpones a deadline.
pub const QUEUE_WAIT_MAX: SignedDuration = SignedDuration::from_hours(2);
/// An endpoint's webhooks are sent concurrently, so the CI server can queue one that was delivered this much later first.
const ORDER_ERROR: SignedDuration = SignedDuration::from_secs(5);
/// Two endpoints often feed two builders that share their workers, and one of those can take all of a burst first.
const ORDER_ERROR_BETWEEN_ENDPOINTS: SignedDuration = SignedDuration::from_secs(60);
/// An overdue build waits this long for the statuses of the builds ahead to be read from their forge.
const READ_WAIT_MAX: SignedDuration = SignedDuration::from_secs(60);
/// The most builds ahead that are read for that. The oldest ones are those that a queue starts next.
const READS_MAX: usize = 30;

/// The recent builds of all endpoints on one host.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    pub entries: Vec<QueueEntry>,
    pub as_of: Timestamp,
}

/// One build in a [`Queue`].
#[derive(Clone, Debug)]
pub struct QueueEntry {
    pub endpoint_id: Uuid,
    pub push: BuildTarget,
    pub delivered_at: Timestamp,
    pub state: ExpectationState,
    pub started_at: Option<Timestamp>,
    /// The time of the status that decides its state.
    pub progressed_at: Option<Timestamp>,
    /// The commit of that status.
    pub decided_by: Option<String>,
    /// For a running build, how long the recent ones of its repository took.
    pub usual_duration: SignedDuration,
    /// For a build on a forge, the time up to which its statuses have been read.
    pub known_until: Option<Timestamp>,
    pub is_read_requested: bool,
}

/// The build whose deadlines a queue may postpone.
#[derive(Clone, Copy)]
pub struct AwaitedBuild<'a> {
    pub endpoint_id: Uuid,
    pub push: &'a BuildTarget,
    pub delivered_at: Timestamp,
    pub expectation: Expectation,
    pub limits: Limits,
}

/// Where a build stands in its queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueuePlace {
    /// It has no status, and the CI server is working on builds ahead.
    pub is_queued: bool,
    /// The builds ahead that have no result.
    pub builds_ahead: usize,
    /// The next deadline, unless the queue moves again.
    pub due_at: Option<Timestamp>,
}

/// The outcome of [`Queue::decide`].
pub(crate) struct QueueDecision<'a> {
    pub(crate) next: Expectation,
    /// The builds ahead whose statuses must be read before this one can become missing.
    pub(crate) unread: Vec<&'a QueueEntry>,
}

/// What another build has in common with the awaited one. The closer it is, the likelier both need the same worker.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Closeness {
    Host,
    Endpoint,
    Repository,
    Ref,
    /// A push of the same commit to another ref. Until its build ends, the statuses may belong to either.
    Commit,
}

impl Queue {
    /// [`Expectation::advance`], with the deadlines postponed by the queue. A missing build stays missing until it reports
    /// itself, so that a queue which stops and starts opens one alert.
    pub(crate) fn decide(
        &self,
        build: AwaitedBuild<'_>,
        coverage: Coverage<'_>,
        known_until: Timestamp,
    ) -> QueueDecision<'_> {
        let AwaitedBuild { expectation: stored, limits, .. } = build;
        let next = stored.advance(coverage, limits, known_until);
        if !stored.becomes_missing(next) {
            return QueueDecision { next, unread: Vec::new() };
        }

        let started = Expectation { started_at: next.started_at, ..stored };
        let build = AwaitedBuild { expectation: started, ..build };
        let postponed = self.postpone(build);
        let mut next = postponed.advance(coverage, limits, known_until);

        let unread = match postponed.due_at(limits) {
            Some(due_at) if stored.becomes_missing(next) => self.unread(build, due_at),
            _ => Vec::new(),
        };
        if !unread.is_empty() {
            // Those builds may have progressed, so no time counts until they are read.
            next = postponed.advance(coverage, limits, postponed.counted_from);
        }
        QueueDecision { next, unread }
    }

    /// The place of a build that is expected or running.
    pub fn place(&self, build: AwaitedBuild<'_>) -> QueuePlace {
        let has_started = build.expectation.started_at.is_some();
        let passed_by = self.passed_by(build);
        let is_in_the_way = |entry: &&QueueEntry| match entry.state {
            ExpectationState::Running if !has_started => Some(build.closeness(entry)) > passed_by,
            ExpectationState::Running | ExpectationState::Expected => entry.delivered_at < build.delivered_at,
            ExpectationState::Finished | ExpectationState::Missing | ExpectationState::Dismissed => false,
        };
        let builds_ahead = self.ahead(build).filter(is_in_the_way).count();

        let is_moving = self.moved_at(build).is_some_and(|at| self.as_of.duration_since(at) < build.first_deadline());
        QueuePlace {
            is_queued: !has_started && builds_ahead > 0 && is_moving,
            builds_ahead,
            due_at: self.postpone(build).due_at(build.limits),
        }
    }

    /// Adds the time in the queue to the deadlines. One that an outage has restarted since then stays as it is.
    fn postpone(&self, build: AwaitedBuild<'_>) -> Expectation {
        let AwaitedBuild { expectation, delivered_at, .. } = build;
        let Some(moved_at) = self.moved_at(build).filter(|at| *at > delivered_at) else { return expectation };

        // A build that has waited gets the whole time for its result.
        let waited_until = moved_at.max(expectation.started_at.unwrap_or(moved_at));
        let wait = waited_until.duration_since(delivered_at).min(QUEUE_WAIT_MAX);

        let queued_from = expectation.counted_from.min(delivered_at);
        let counted_from = queued_from.checked_add(wait).unwrap_or(queued_from).max(expectation.counted_from);
        Expectation { counted_from, ..expectation }
    }

    /// The last time at which the CI server was working on a build ahead.
    fn moved_at(&self, build: AwaitedBuild<'_>) -> Option<Timestamp> {
        let passed_by = self.passed_by(build);
        let moved_at = self.ahead(build).filter_map(|entry| build.delayed_until(entry, passed_by)).max()?;
        Some(moved_at.min(self.as_of))
    }

    /// The closest of the later deliveries that the CI server has started. It says nothing about the builds ahead that
    /// are closer still, because each builder, job or branch can have its own queue.
    fn passed_by(&self, build: AwaitedBuild<'_>) -> Option<Closeness> {
        let later = self.others(build).filter(|entry| !build.is_behind(entry));
        let started = later.filter(|entry| entry.started_at > Some(build.delivered_at));
        started.map(|entry| build.closeness(entry)).max()
    }

    /// The unfinished builds ahead whose statuses were last read before `due_at`.
    fn unread(&self, build: AwaitedBuild<'_>, due_at: Timestamp) -> Vec<&QueueEntry> {
        if self.as_of.duration_since(due_at) >= READ_WAIT_MAX {
            return Vec::new();
        }

        let is_open =
            |entry: &&QueueEntry| matches!(entry.state, ExpectationState::Expected | ExpectationState::Running);
        let mut open = Vec::from_iter(self.ahead(build).filter(is_open));
        open.sort_by_key(|entry| entry.delivered_at);
        open.truncate(READS_MAX);
        open.retain(|entry| entry.known_until.is_some_and(|known_until| known_until < due_at));
        open
    }

    /// The builds that the CI server can have queued before this one.
    fn ahead<'q>(&'q self, build: AwaitedBuild<'_>) -> impl Iterator<Item = &'q QueueEntry> {
        let overtaking = self.overtaking(build);
        // An earlier push can get the statuses of an overtaking delivery, as when its pull request is opened.
        let has_borrowed_progress = move |entry: &QueueEntry| {
            let commit = entry.decided_by.as_deref().unwrap_or_default();
            overtaking.get(&(entry.push.repository_id, commit)).is_some_and(|at| entry.progressed_at >= Some(*at))
        };
        self.others(build).filter(move |entry| build.is_behind(entry) && !has_borrowed_progress(entry))
    }

    /// The later deliveries that started at once while this build had no status, with their starts by repository and commit.
    fn overtaking(&self, build: AwaitedBuild<'_>) -> HashMap<(Uuid, &str), Timestamp> {
        let mut starts = HashMap::new();
        for entry in self.others(build).filter(|entry| !build.is_behind(entry)) {
            if build.expectation.started_at.is_none()
                && let Some(started_at) = entry.started_at.filter(|at| *at > build.delivered_at)
                && started_at.duration_since(entry.delivered_at) <= REPORT_DELAY_MAX
            {
                starts.insert((entry.push.repository_id, entry.push.commit_sha.as_str()), started_at);
            }
        }
        starts
    }

    /// The other builds in the queue, with two exceptions. A build from long before has used up its own wait, and may run
    /// for ever if it needs no result. An earlier push that this build covers has no statuses of its own.
    fn others<'q>(&'q self, build: AwaitedBuild<'_>) -> impl Iterator<Item = &'q QueueEntry> {
        self.entries.iter().filter(move |entry| {
            let is_covered =
                build.closeness(entry) == Closeness::Ref && entry.decided_by.as_ref() == Some(&build.push.commit_sha);
            let is_itself = entry.endpoint_id == build.endpoint_id && entry.push.event_id == build.push.event_id;
            let is_recent = build.delivered_at.duration_since(entry.delivered_at) <= QUEUE_WAIT_MAX;
            !is_itself && !is_covered && is_recent
        })
    }
}

impl AwaitedBuild<'_> {
    /// The time until which a build ahead explains the wait of this one. `passed_by` is from [`Queue::passed_by`].
    fn delayed_until(self, entry: &QueueEntry, passed_by: Option<Closeness>) -> Option<Timestamp> {
        let reported_at = entry.progressed_at?;
        let started_at = entry.started_at.unwrap_or(reported_at).min(reported_at);
        // A build that keeps restarting also keeps reporting, so only its first status and its result are progress.
        let progressed_at = if entry.state == ExpectationState::Finished { reported_at } else { started_at };

        // The deadline for a result allows for the length of a build.
        if self.expectation.started_at.is_some() {
            return Some(progressed_at);
        }

        // A worker was free, so the build ahead does not explain the wait. That it started late still shows disorder.
        let closeness = self.closeness(entry);
        if Some(closeness) <= passed_by {
            return Some(started_at);
        }

        let duration = match entry.state {
            ExpectationState::Running if closeness == Closeness::Commit => QUEUE_WAIT_MAX,
            // A build reports nothing while it runs, which can be for longer than the deadline.
            ExpectationState::Running => entry.usual_duration,
            _ => SignedDuration::ZERO,
        };
        Some(started_at.checked_add(duration).unwrap_or(started_at).max(progressed_at))
    }

    fn is_behind(self, entry: &QueueEntry) -> bool {
        let error = match self.closeness(entry) {
            Closeness::Commit => QUEUE_WAIT_MAX,
            Closeness::Host => ORDER_ERROR_BETWEEN_ENDPOINTS.min(self.first_deadline()),
            Closeness::Endpoint | Closeness::Repository | Closeness::Ref => ORDER_ERROR.min(self.first_deadline()),
        };
        entry.delivered_at.duration_since(self.delivered_at) <= error
    }

    fn closeness(self, entry: &QueueEntry) -> Closeness {
        let own = self.push;
        let other = &entry.push;
        if entry.endpoint_id != self.endpoint_id {
            Closeness::Host
        } else if other.repository_id != own.repository_id {
            Closeness::Endpoint
        } else if other.ref_name == own.ref_name {
            Closeness::Ref
        } else if other.commit_sha == own.commit_sha && are_pushed_together(own, other) {
            Closeness::Commit
        } else {
            Closeness::Repository
        }
    }

    fn first_deadline(self) -> SignedDuration {
        SignedDuration::from_secs(self.limits.0.into())
    }
}
