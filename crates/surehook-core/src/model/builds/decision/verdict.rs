//! Decides what becomes of a build that has passed its deadline and is not queued.
//!
//! A rescue needs proof that the webhook is lost and still wanted. With `--expect-builds usual`, a page needs a precedent.
//! A fact that is not known yet makes the build wait, and is never replaced by an assumption.
//!
//! For example, an endpoint expects usual builds, and a push to `main` has no status at its deadline. If the CI server
//! has never built `main`, the build is dismissed. If it has, and the webhook was delivered, the build is missing. If
//! `--send if-missing` has withheld the webhook, the build waits for the proof, and is then rescued.

use jiff::SignedDuration;

use super::deadlines::Expectation;
use super::queue::QUEUE_WAIT_MAX;
use super::rescue::RescueObstacle;
use crate::model::builds::facts::class::UpdateClass;
use crate::model::builds::facts::ending::Ending;
use crate::model::builds::facts::keys::UpdateKeys;
use crate::model::builds::facts::update::{BuildTarget, SkipRequest, Update};
use crate::model::builds::labels::coverage::Coverage;
use crate::model::builds::labels::roles::LabeledFacts;
use crate::model::builds::usual::actions::ActionsOutlook;
use crate::model::builds::usual::excuses::Excuses;
use crate::model::builds::usual::precedent::Precedents;

/// A newer push can come one deadline later, and then has two of its own.
const WAITED_DEADLINES_MAX: i64 = 3;

/// The facts about an overdue build.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OverdueBuild {
    pub(super) start: BuildStart,
    pub(super) skip: SkipRequest,
    pub(super) precedent: Precedent,
    pub(super) actions: ActionsOutlook,
    /// Its pull request has a conflict that keeps workflows from starting.
    pub(super) has_conflict: bool,
    /// The CI server gets no webhooks from the forge, so it has seen a combined push only as one.
    pub(super) is_only_sender: bool,
    /// Only the precedents keep the commit's build from counting.
    pub(super) has_doubtful_build: bool,
    /// `None` if its webhooks were sent, or the endpoint sends none.
    pub(super) rescue: Option<RescueFacts>,
    /// The time since its webhooks were delivered or withheld.
    pub(super) age: SignedDuration,
    /// The deadline for a first status.
    pub(super) within_s: i32,
}

/// What the CI server has reported about a build that has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BuildStart {
    Unreported,
    /// The forge has skipped the whole pipeline.
    Skipped,
    AwaitsApproval,
    /// See [`Ending::AwaitsOtherService`].
    AwaitsOtherService,
    Started,
}

/// Whether the CI server has built an update of the same class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precedent {
    /// The endpoint expects a build of every update.
    Unneeded,
    Found,
    /// It is enough for a page, but not for a rescue.
    Probable,
    /// The CI server builds the class, but not the updates with the same keys.
    Excused,
    Absent,
    /// None was found, but some of the forge's results cannot be read.
    Unreadable,
    /// The search has not ended.
    Unknown,
}

/// The facts about a build whose webhooks surehook may send.
#[derive(Clone, Copy, Debug)]
pub struct RescueFacts {
    pub webhooks: WebhookState,
    pub proof: RescueProof,
}

/// The state of the webhooks that one event has at one endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookState {
    Withheld,
    /// One is pending, or the deadline check may not have read its last attempt.
    Unsettled,
    /// The outbox has just refused to queue one of them for a rescue.
    Refused,
    /// They were sent, have failed or have expired, or there are none.
    Other,
}

/// Whether a webhook is known to be lost and still wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RescueProof {
    Complete,
    /// A poll, a read or another build may still remove this obstacle.
    Pending(RescueObstacle),
    Refuted(RescueObstacle),
}

/// The outcome of [`OverdueBuild::decide`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Rescue,
    Wait,
    /// It pages, with the reason if a rescue was refused.
    Miss(Option<RescueObstacle>),
    Dismiss(Ending),
}

impl BuildStart {
    pub(crate) fn of(
        labeled: &LabeledFacts,
        push: &BuildTarget,
        expectation: Expectation,
        coverage: Coverage<'_>,
    ) -> Self {
        if coverage.awaits_approval {
            Self::AwaitsApproval
        } else if coverage.status.is_some_and(|pending| labeled.awaits_only_other_service(push, pending)) {
            Self::AwaitsOtherService
        } else if expectation.started_at.is_some() {
            Self::Started
        } else if coverage.is_skipped {
            Self::Skipped
        } else {
            Self::Unreported
        }
    }
}

impl Precedent {
    /// What has been learned about an update whose precedents have this `class`.
    fn of(precedents: &Precedents, class: &UpdateClass, excuses: &Excuses, keys: &UpdateKeys) -> Self {
        if !precedents.has(class) {
            Self::Absent
        } else if excuses.cover(keys) {
            Self::Excused
        } else if excuses.are_all_missed_twice(keys) {
            Self::Probable
        } else {
            Self::Found
        }
    }

    /// Like [`Self::of`], also with the precedents that do not show that a webhook starts the build. That of a release
    /// applies only to a tag that has one. That of a pull request with its branch is satisfied by any build of the commit.
    pub(crate) fn of_update(
        precedents: &Precedents,
        update: &Update,
        is_commit_built: bool,
        has_release: bool,
        excuses: &Excuses,
        keys: &UpdateKeys,
    ) -> Self {
        let is_probable = (has_release && precedents.has_release_for(update))
            || (!is_commit_built && precedents.has_pair_for(update));
        match Self::of(precedents, &update.precedent_class(), excuses, keys) {
            Self::Absent if !is_probable => Self::Absent,
            Self::Absent if excuses.cover(keys) => Self::Excused,
            Self::Absent => Self::Probable,
            known => known,
        }
    }
}

impl OverdueBuild {
    pub(crate) fn decide(self) -> Verdict {
        let has_failed_rescue = self.rescue.is_some_and(|facts| facts.webhooks == WebhookState::Refused);
        match self.decide_as_unbuilt() {
            // `usual` never pages where `all` would not.
            Verdict::Miss(_) if self.has_doubtful_build && !has_failed_rescue => {
                Verdict::Dismiss(Ending::DoubtfulBuild)
            }
            verdict => verdict,
        }
    }

    /// Whether the facts about a rescue, which it does not have yet, can change the verdict.
    pub(crate) fn seems_lost(self) -> bool {
        self.start == BuildStart::Unreported && self.decide_as_unbuilt() == Verdict::Miss(None)
    }

    /// The verdict if a doubtful build does not count.
    fn decide_as_unbuilt(self) -> Verdict {
        match self.start {
            BuildStart::Started => return Verdict::Miss(None),
            BuildStart::AwaitsApproval => return Verdict::Dismiss(Ending::AwaitsApproval),
            BuildStart::AwaitsOtherService => return Verdict::Dismiss(Ending::AwaitsOtherService),
            BuildStart::Skipped => return Verdict::Dismiss(Ending::SkipRequested),
            BuildStart::Unreported => {}
        }

        // An endpoint that expects all builds ignores a skip marker, unless it may rescue the build.
        if self.precedent != Precedent::Unneeded || self.rescue.is_some() {
            match self.skip {
                SkipRequest::Whole => return Verdict::Dismiss(Ending::SkipRequested),
                SkipRequest::LastPush if !self.is_only_sender => return Verdict::Dismiss(Ending::MayHidePush),
                SkipRequest::None | SkipRequest::LastPush | SkipRequest::EarlierPush => {}
            }
        }

        match self.precedent {
            Precedent::Unknown if self.can_wait() => return Verdict::Wait,
            _ if self.actions == ActionsOutlook::Filtered => return Verdict::Dismiss(Ending::ExcludedByPaths),
            Precedent::Absent => return Verdict::Dismiss(Ending::NoPrecedent),
            Precedent::Excused => return Verdict::Dismiss(Ending::UsuallyUnbuilt),
            Precedent::Unknown | Precedent::Unreadable => return Verdict::Dismiss(Ending::UnknownPrecedent),
            Precedent::Unneeded | Precedent::Found | Precedent::Probable => {}
        }

        if self.has_conflict && self.actions != ActionsOutlook::OtherCi {
            return Verdict::Dismiss(Ending::Conflict);
        }

        match self.rescue {
            Some(facts) => self.decide_rescue(facts),
            None => Verdict::Miss(None),
        }
    }

    fn decide_rescue(self, RescueFacts { webhooks, proof }: RescueFacts) -> Verdict {
        match (webhooks, proof) {
            // A receiver that stays down has its own alert.
            (WebhookState::Unsettled, _) => Verdict::Wait,
            (_, RescueProof::Pending(_)) if self.can_wait() => Verdict::Wait,
            (WebhookState::Refused | WebhookState::Other, _) => Verdict::Miss(None),
            (WebhookState::Withheld, RescueProof::Pending(obstacle) | RescueProof::Refuted(obstacle)) => {
                Verdict::Miss(Some(obstacle))
            }
            (WebhookState::Withheld, RescueProof::Complete) if self.precedent == Precedent::Probable => {
                Verdict::Miss(Some(RescueObstacle::MayBeSkipped))
            }
            // The files of the skipped push could pass a path filter that the last push did not.
            (WebhookState::Withheld, RescueProof::Complete) if self.skip == SkipRequest::EarlierPush => {
                Verdict::Miss(Some(RescueObstacle::MayOverrideSkip))
            }
            (WebhookState::Withheld, RescueProof::Complete) => Verdict::Rescue,
        }
    }

    /// Without a limit, a ref that gets a push within every deadline would never alert.
    fn can_wait(self) -> bool {
        self.age < QUEUE_WAIT_MAX + SignedDuration::from_secs(WAITED_DEADLINES_MAX * i64::from(self.within_s))
    }
}

#[cfg(test)]
mod tests {
    use super::RescueObstacle::{MayBeBuilt, MayBeSkipped, MayOverrideSkip, Outdated};
    use super::Verdict::{Dismiss, Miss, Rescue, Wait};
    use super::WebhookState::{Other, Unsettled, Withheld};
    use super::*;

    #[test]
    fn a_rescue_needs_proof_and_a_page_needs_a_precedent() {
        let all = OverdueBuild {
            start: BuildStart::Unreported,
            skip: SkipRequest::None,
            precedent: Precedent::Unneeded,
            actions: ActionsOutlook::OtherCi,
            has_conflict: false,
            is_only_sender: false,
            has_doubtful_build: false,
            rescue: None,
            age: SignedDuration::from_mins(5),
            within_s: 300,
        };
        let usual = |precedent| OverdueBuild { precedent, ..all };
        let with = |webhooks, proof| OverdueBuild { rescue: Some(RescueFacts { webhooks, proof }), ..all };
        let old = |build| OverdueBuild { age: SignedDuration::from_hours(3), ..build };
        let marked = |build| OverdueBuild { skip: SkipRequest::Whole, ..build };
        let lost = with(Withheld, RescueProof::Complete);
        let sent = |precedent, skip| OverdueBuild { is_only_sender: true, skip, ..usual(precedent) };
        let doubtful = |build| OverdueBuild { has_doubtful_build: true, ..build };
        for (build, expected) in [
            (sent(Precedent::Found, SkipRequest::LastPush), Miss(None)),
            (sent(Precedent::Found, SkipRequest::Whole), Dismiss(Ending::SkipRequested)),
            (sent(Precedent::Absent, SkipRequest::LastPush), Dismiss(Ending::NoPrecedent)),
            (doubtful(usual(Precedent::Found)), Dismiss(Ending::DoubtfulBuild)),
            (doubtful(with(Withheld, RescueProof::Refuted(MayBeBuilt))), Dismiss(Ending::DoubtfulBuild)),
            (doubtful(lost), Rescue),
            (all, Miss(None)),
            (marked(all), Miss(None)),
            (OverdueBuild { start: BuildStart::Skipped, ..all }, Dismiss(Ending::SkipRequested)),
            (OverdueBuild { start: BuildStart::AwaitsApproval, ..all }, Dismiss(Ending::AwaitsApproval)),
            (usual(Precedent::Found), Miss(None)),
            (marked(usual(Precedent::Found)), Dismiss(Ending::SkipRequested)),
            (usual(Precedent::Absent), Dismiss(Ending::NoPrecedent)),
            (OverdueBuild { start: BuildStart::Started, ..usual(Precedent::Absent) }, Miss(None)),
            (usual(Precedent::Unknown), Wait),
            (OverdueBuild { precedent: Precedent::Excused, ..lost }, Dismiss(Ending::UsuallyUnbuilt)),
            (OverdueBuild { start: BuildStart::Started, ..usual(Precedent::Excused) }, Miss(None)),
            (old(usual(Precedent::Unknown)), Dismiss(Ending::UnknownPrecedent)),
            (lost, Rescue),
            (OverdueBuild { actions: ActionsOutlook::Filtered, ..lost }, Dismiss(Ending::ExcludedByPaths)),
            (OverdueBuild { actions: ActionsOutlook::Unknown, has_conflict: true, ..lost }, Dismiss(Ending::Conflict)),
            (old(lost), Rescue),
            (OverdueBuild { precedent: Precedent::Probable, ..lost }, Miss(Some(MayBeSkipped))),
            (marked(lost), Dismiss(Ending::SkipRequested)),
            (OverdueBuild { skip: SkipRequest::LastPush, ..lost }, Dismiss(Ending::MayHidePush)),
            (OverdueBuild { precedent: Precedent::Absent, ..lost }, Dismiss(Ending::NoPrecedent)),
            (OverdueBuild { skip: SkipRequest::EarlierPush, ..lost }, Miss(Some(MayOverrideSkip))),
            (old(with(Unsettled, RescueProof::Complete)), Wait),
            (with(Other, RescueProof::Complete), Miss(None)),
            (with(Withheld, RescueProof::Pending(Outdated)), Wait),
            (old(with(Withheld, RescueProof::Pending(Outdated))), Miss(Some(Outdated))),
            (with(Withheld, RescueProof::Refuted(MayBeBuilt)), Miss(Some(MayBeBuilt))),
        ] {
            assert_eq!(build.decide(), expected, "{build:?}");
        }
    }
}
