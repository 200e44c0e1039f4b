//! Gathers the facts about an overdue build, and carries out the verdict.

use surehook_core::model::builds::keys::{MissedUpdate, UpdateKeys};
use surehook_core::model::builds::rescue::RescueObstacle;
use surehook_core::model::builds::verdict::{
    BuildStart, OverdueBuild, Precedent, Proof, RescueFacts, Verdict, WebhookState,
};
use surehook_core::model::builds::{Coverage, Ending, Expectation, ExpectationState, Reports, Update};
use surehook_outbox::internal::endpoints::{BuildDeadline, SendMode};
use surehook_outbox::{Database, DatabaseError};
use surehook_store::builds::deadline_checks::BuildCheck;
use surehook_store::builds::expected::{self, ExpectedBuild};
use surehook_store::builds::{excuses, keys, precedents};

use super::rescue::{Rescues, may_be_rescued};
use super::{learning, usual_builds};

/// A build that has passed its deadline and is not queued.
pub(super) struct Overdue<'a> {
    pub(super) build: &'a ExpectedBuild,
    pub(super) update: Update,
    pub(super) deadline: &'a BuildDeadline,
    pub(super) reports: &'a Reports,
    pub(super) coverage: Coverage<'a>,
    /// Its next state if it becomes missing.
    pub(super) missing: Expectation,
}

impl Overdue<'_> {
    pub(super) async fn settle(&self, database: &Database, check: &BuildCheck) -> Result<(), DatabaseError> {
        let Self { build, deadline, reports, coverage, missing, .. } = *self;
        let rescues = Rescues { database, check };

        let mut keys = None;
        if deadline.expects_only_usual {
            let event = keys::of_update(database, &self.update, reports.built_inner_head(&build.push)).await?;
            learning::record_earlier_build(database, build, &event).await?;
            keys = Some(event.head);
        }

        let mut facts = OverdueBuild {
            start: BuildStart::of(missing, coverage),
            skip: self.update.skip,
            precedent: self.precedent(database, keys.as_ref()).await?,
            is_only_sender: deadline.send == SendMode::Always && build.is_sent,
            has_doubtful_build: reports.has_doubtful_build(&build.push),
            rescue: None,
            age: check.alive_at.duration_since(build.delivered_at),
            within_s: deadline.within_s,
        };

        // These facts cost a poll and reads, so they are gathered only for a build that would otherwise page.
        if may_be_rescued(build, deadline) && facts.seems_lost() {
            let due_at = missing.due_at((deadline.within_s, deadline.result_within_s));
            facts.rescue = Some(match self.known_obstacle() {
                Some(obstacle) => RescueFacts { webhooks: WebhookState::Withheld, proof: Proof::Refuted(obstacle) },
                None => rescues.facts(build, deadline, due_at).await?,
            });
        }

        let verdict = match facts.decide() {
            Verdict::Rescue => rescues.send(build, deadline).await?,
            verdict => verdict,
        };
        match verdict {
            Verdict::Rescue | Verdict::Wait => Ok(()),
            Verdict::Dismiss(ending) => self.dismiss(database, ending).await,
            Verdict::Miss(_) if build.is_spared_by_fork(missing) => self.dismiss(database, Ending::BuiltInFork).await,
            Verdict::Miss(obstacle) => {
                if let Some(keys) = keys.filter(|_| facts.start == BuildStart::Unreported) {
                    self.learn_from_miss(database, keys).await?;
                }

                let endpoint = deadline.name.as_str();
                let commit = build.push.commit_sha.as_str();
                tracing::warn!(endpoint, repository = build.repository.as_str(), commit, "a build is missing");
                expected::save(database, build, missing, coverage, obstacle).await
            }
        }
    }

    pub(super) async fn dismiss(&self, database: &Database, ending: Ending) -> Result<(), DatabaseError> {
        let dismissed = Expectation { state: ExpectationState::Dismissed, ..self.missing };
        expected::save(database, self.build, dismissed, Coverage { ending: Some(ending), ..self.coverage }, None).await
    }

    /// A reason against a rescue that needs no further facts.
    fn known_obstacle(&self) -> Option<RescueObstacle> {
        if self.update.is_retargeted {
            // The webhook of a retargeted pull request names the former target branch.
            Some(RescueObstacle::Outdated)
        } else if self.coverage.bystander.is_some() {
            // It may be the CI server's own status, or a run that the webhook has started.
            Some(RescueObstacle::MayBeBuilt)
        } else {
            None
        }
    }

    /// A run that executed nothing shows a fault, and not an update that the CI server skips.
    async fn learn_from_miss(&self, database: &Database, keys: UpdateKeys) -> Result<(), DatabaseError> {
        let push = &self.build.push;
        if self.reports.bystanders(push).iter().any(|report| report.origin.start_failure.is_some()) {
            return Ok(());
        }
        let missed = MissedUpdate { keys, unrecognized_contexts: self.reports.unrecognized_contexts(push) };
        learning::record_miss(database, self.build, &missed).await
    }

    /// `keys` is `None` if the endpoint expects all builds.
    async fn precedent(&self, database: &Database, keys: Option<&UpdateKeys>) -> Result<Precedent, DatabaseError> {
        let Some(keys) = keys else { return Ok(Precedent::Unneeded) };
        let Self { build, deadline, .. } = *self;
        let excuses =
            excuses::of_repository(&database.session().await?, build.endpoint_id, build.push.repository_id).await?;

        // In this order, because a survey stores its precedents before it ends.
        let is_survey_pending = precedents::is_survey_pending(database, build).await?;
        let (precedents, _) = usual_builds(database, deadline, build.push.repository_id).await?;

        let is_commit_built = self.reports.is_commit_built(&build.push);
        Ok(match Precedent::of_update(&precedents, &self.update, is_commit_built, &excuses, keys) {
            Precedent::Absent if is_survey_pending => Precedent::Unknown,
            Precedent::Absent if build.forge_error.is_some() && precedents.0.is_empty() => Precedent::Unreadable,
            known => known,
        })
    }
}
