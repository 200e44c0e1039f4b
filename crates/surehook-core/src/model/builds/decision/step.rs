//! The one sequence of the rules that decide a build's next state.
//!
//! Some facts cost queries, a poll or requests to a forge, and matter only for a build that is about to become missing.
//! [`step`] names the first of those that it lacks, and its caller calls it again with that fact.

use std::borrow::Cow;

use jiff::Timestamp;

use super::deadlines::{Expectation, ExpectationState};
use super::lessons::Lesson;
use super::queue::{AwaitedBuild, Queue, QueueDecision, QueueEntry};
use super::rescue::RescueObstacle;
use super::rule::Rule;
use super::verdict::{BuildStart, OverdueBuild, Precedent, RescueFacts, RescueProof, Verdict, WebhookState};
use crate::model::builds::facts::ending::Ending;
use crate::model::builds::facts::keys::{EventKeys, MissedUpdate};
use crate::model::builds::facts::update::{BuildTarget, Update};
use crate::model::builds::labels::coverage::{Coverage, Question};
use crate::model::builds::labels::roles::LabeledFacts;
use crate::model::builds::policy::BuildPolicy;
use crate::model::builds::usual::actions::ActionsOutlook;
use crate::model::builds::usual::memories::UsualBuilds;

/// What is stored about the build that one endpoint expects of one update.
#[derive(Clone, Copy, Debug)]
pub struct StoredBuild<'a> {
    pub push: &'a BuildTarget,
    pub expectation: Expectation,
    /// When its webhooks were delivered or withheld.
    pub delivered_at: Timestamp,
    pub is_sent: bool,
    pub is_rescued: bool,
    /// See [`Ending::BuiltInFork`].
    pub is_built_in_fork: bool,
    /// See [`Ending::Conflict`].
    pub has_conflict: bool,
    /// Whether the forge had published a release of its new tag at the deadline.
    pub has_release: bool,
    /// The time up to which its statuses are known. A later deadline cannot have been missed yet.
    pub known_until: Timestamp,
    pub now: Timestamp,
}

/// A fact without which [`step`] cannot decide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NeededFact {
    Queue,
    Usual,
    /// For a build that has been overdue since this time.
    Rescue {
        due_at: Option<Timestamp>,
    },
}

/// The answer to each [`NeededFact`] so far.
#[derive(Clone, Debug, Default)]
pub struct RequestedFacts<'a> {
    pub queue: Option<&'a Queue>,
    pub usual: Option<UsualFacts<'a>>,
    pub rescue: Option<RescueFacts>,
}

/// What shows whether the CI server usually builds an overdue update.
#[derive(Clone, Debug)]
pub struct UsualFacts<'a> {
    pub learned: Cow<'a, UsualBuilds>,
    pub keys: EventKeys,
    pub actions: ActionsOutlook,
    /// A survey may still find a precedent.
    pub is_survey_pending: bool,
    /// Some of the forge's results cannot be read.
    pub is_partly_unreadable: bool,
}

/// The outcome of [`step`].
pub struct Decision<'a> {
    pub next: Expectation,
    /// With [`Rule::Rescue`], the caller sends the withheld webhooks.
    pub rule: Rule,
    /// The evidence. If the build is dismissed, it has the reason.
    pub coverage: Coverage<'a>,
    /// Why the build becomes missing without a rescue.
    pub obstacle: Option<RescueObstacle>,
    /// The build becomes missing, and no workflow's trigger matches its update.
    pub is_untriggered: bool,
    pub lessons: Vec<Lesson>,
    /// The builds ahead whose statuses must be read before this one can become missing.
    pub unread: Vec<&'a QueueEntry>,
}

/// Decides the next state of a build.
pub fn step<'a>(
    labeled: &'a LabeledFacts,
    build: StoredBuild<'_>,
    requested: &RequestedFacts<'a>,
) -> Result<Decision<'a>, NeededFact> {
    let policy = &labeled.policy;
    let stored = build.expectation;
    let has_paged_unstarted = stored.state == ExpectationState::Missing && stored.started_at.is_none();
    let coverage =
        labeled.coverage_for(build.push, if has_paged_unstarted { Question::LateStart } else { Question::Wait });

    let next = stored.advance(coverage, policy.limits(), build.known_until);
    let mut decision = Decision::new(next, coverage);

    if stored.becomes_missing(next) {
        let queue = requested.queue.ok_or(NeededFact::Queue)?;
        let QueueDecision { next, unread } = queue.decide(build.awaited(policy), coverage, build.known_until);
        decision = Decision { unread, ..Decision::new(next, coverage) };
        if !stored.becomes_missing(next) {
            decision.rule = Rule::Queued;
        }
    }

    if policy.expects_only_usual() && coverage.own.is_some() && decision.next != stored {
        let is_unaided = stored.state == ExpectationState::Expected && !build.is_rescued;
        decision.lessons.push(if is_unaided { Lesson::Built } else { Lesson::BuiltLate });
    }

    if stored.becomes_missing(decision.next) {
        Overdue { labeled, build, update: labeled.facts.update(build.push) }.settle(&mut decision, requested)?;
    } else if build.is_spared_by_fork(decision.next) {
        // It is missing already, and the fork's pipeline has come late.
        decision.dismiss(Ending::BuiltInFork);
    }
    Ok(decision)
}

/// Whether a build is missing, or needs further facts to avoid that.
pub fn is_overdue(labeled: &LabeledFacts, build: StoredBuild<'_>) -> bool {
    match step(labeled, build, &RequestedFacts::default()) {
        Ok(decision) => decision.next.state == ExpectationState::Missing,
        Err(_) => true,
    }
}

/// A build that has passed its deadline and is not queued.
struct Overdue<'a> {
    labeled: &'a LabeledFacts,
    build: StoredBuild<'a>,
    update: Update,
}

impl Overdue<'_> {
    /// Confirms or replaces the decision that the build becomes missing.
    fn settle(&self, decision: &mut Decision<'_>, requested: &RequestedFacts<'_>) -> Result<(), NeededFact> {
        let Self { labeled, build, .. } = *self;
        let policy = &labeled.policy;
        let usual =
            if policy.expects_only_usual() { Some(requested.usual.as_ref().ok_or(NeededFact::Usual)?) } else { None };

        let mut overdue = OverdueBuild {
            start: BuildStart::of(labeled, build.push, decision.next, decision.coverage),
            skip: self.update.skip,
            precedent: usual.map_or(Precedent::Unneeded, |usual| self.precedent(usual)),
            actions: usual.map(|usual| usual.actions).unwrap_or_default(),
            has_conflict: build.has_conflict,
            is_only_sender: !policy.has_own_webhook() && build.is_sent,
            has_doubtful_build: labeled.has_doubtful_build(build.push),
            rescue: None,
            age: build.now.duration_since(build.delivered_at),
            within_s: policy.within_s(),
        };
        if policy.may_rescue() && !build.is_sent && overdue.seems_lost() {
            let needed = NeededFact::Rescue { due_at: decision.next.due_at(policy.limits()) };
            overdue.rescue = Some(self.refuted_rescue(decision.coverage).or(requested.rescue).ok_or(needed)?);
        }

        if let Some(keys) = usual.and_then(|usual| usual.keys.built_earlier.clone()) {
            decision.lessons.push(Lesson::BuiltEarlier(keys));
        }

        match overdue.decide() {
            Verdict::Wait => decision.keep(build.expectation, Rule::Waiting),
            Verdict::Rescue => decision.keep(build.expectation, Rule::Rescue),
            Verdict::Dismiss(ending) => decision.dismiss(ending),
            Verdict::Miss(_) if build.is_spared_by_fork(decision.next) => decision.dismiss(Ending::BuiltInFork),
            Verdict::Miss(obstacle) => {
                decision.obstacle = obstacle;
                if let Some(usual) = usual.filter(|_| overdue.start == BuildStart::Unreported) {
                    decision.is_untriggered = usual.actions == ActionsOutlook::Untriggered;
                    decision.lessons.extend(self.lessons_of_miss(usual));
                }
            }
        }
        Ok(())
    }

    fn precedent(&self, usual: &UsualFacts<'_>) -> Precedent {
        let UsualBuilds { precedents, excuses, .. } = &*usual.learned;
        let mut excuses = Cow::Borrowed(excuses);
        if let Some(built) = &usual.keys.built_earlier {
            excuses.to_mut().record_build(built, self.build.push.pushed_at);
        }

        let StoredBuild { push, has_release, .. } = self.build;
        let is_commit_built = self.labeled.is_commit_built(push);
        match Precedent::of_update(precedents, &self.update, is_commit_built, has_release, &excuses, &usual.keys.head) {
            Precedent::Absent if usual.is_survey_pending => Precedent::Unknown,
            Precedent::Absent if usual.is_partly_unreadable && precedents.0.is_empty() => Precedent::Unreadable,
            known => known,
        }
    }

    /// A reason against a rescue that needs no further facts.
    fn refuted_rescue(&self, coverage: Coverage<'_>) -> Option<RescueFacts> {
        let obstacle = if self.update.is_retargeted {
            // The webhook of a retargeted pull request names the former target branch.
            RescueObstacle::Outdated
        } else if coverage.bystander.is_some() {
            // It may be the CI server's own status, or a run that the webhook has started.
            RescueObstacle::MayBeBuilt
        } else {
            return None;
        };
        Some(RescueFacts { webhooks: WebhookState::Withheld, proof: RescueProof::Refuted(obstacle) })
    }

    /// A run that executed nothing shows a fault, and not an update that the CI server skips.
    fn lessons_of_miss(&self, usual: &UsualFacts<'_>) -> Vec<Lesson> {
        let push = self.build.push;
        if self.labeled.bystanders(push).iter().any(|report| report.origin.start_failure.is_some()) {
            return Vec::new();
        }

        let keys = &usual.keys.head;
        let missed =
            MissedUpdate { keys: keys.clone(), unrecognized_contexts: self.labeled.unrecognized_contexts(push) };
        let is_unexplained = self.labeled.may_have_other_builder(push) || self.shows_fault(usual);
        let mut lessons = vec![if is_unexplained { Lesson::MissedUnexplained(missed) } else { Lesson::Missed(missed) }];
        if usual.actions != ActionsOutlook::OtherCi && !self.update.is_ordinary_push {
            lessons.extend(keys.in_any_area().map(Lesson::MissedInAnyArea));
        }
        lessons
    }

    /// Whether the triggers show that no filter explains the miss.
    ///
    /// An update that must start a workflow may still come from a workflow's token, and must then be learned. Where that
    /// is unknown, each miss counts only if the workflow has run since the one before, and so has not stopped.
    fn shows_fault(&self, usual: &UsualFacts<'_>) -> bool {
        let ActionsOutlook::Starts(last_run_at) = usual.actions else { return false };
        let keys = &usual.keys.head;
        (self.update.is_ordinary_push && !keys.has_bot()) || usual.learned.excuses.has_miss_after(keys, last_run_at)
    }
}

impl<'a> StoredBuild<'a> {
    /// A build whose webhooks were withheld at the time of its push, and that has not been examined before `now`.
    pub fn new(push: &'a BuildTarget, now: Timestamp) -> Self {
        let pushed_at = push.pushed_at;
        Self {
            push,
            expectation: Expectation { state: ExpectationState::Expected, started_at: None, counted_from: pushed_at },
            delivered_at: pushed_at,
            is_sent: false,
            is_rescued: false,
            is_built_in_fork: false,
            has_conflict: false,
            has_release: false,
            known_until: now,
            now,
        }
    }

    /// The build as a member of its CI server's queue.
    pub fn awaited(self, policy: &BuildPolicy) -> AwaitedBuild<'a> {
        let Self { push, delivered_at, expectation, .. } = self;
        AwaitedBuild { endpoint_id: policy.endpoint_id, push, delivered_at, expectation, limits: policy.limits() }
    }

    /// Whether it is dismissed instead of getting the state `next`. A fork does not excuse a build that hangs.
    fn is_spared_by_fork(self, next: Expectation) -> bool {
        self.is_built_in_fork && next.state == ExpectationState::Missing && next.started_at.is_none()
    }
}

impl<'a> Decision<'a> {
    fn new(next: Expectation, coverage: Coverage<'a>) -> Self {
        let rule = Rule::leading_to(next, Some(coverage.dismissal()));
        Self { next, rule, coverage, obstacle: None, is_untriggered: false, lessons: Vec::new(), unread: Vec::new() }
    }

    fn keep(&mut self, stored: Expectation, rule: Rule) {
        self.next = stored;
        self.rule = rule;
    }

    fn dismiss(&mut self, ending: Ending) {
        self.next.state = ExpectationState::Dismissed;
        self.coverage.ending = Some(ending);
        self.rule = Rule::leading_to(self.next, Some(ending));
    }
}
