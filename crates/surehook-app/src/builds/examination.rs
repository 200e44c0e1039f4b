//! Gives the rules the facts that they need for one build, and carries out their decision.

use std::borrow::Cow;

use surehook_core::model::builds::excuses::Excuses;
use surehook_core::model::builds::keys::UpdateKeys;
use surehook_core::model::builds::status::StatusState;
use surehook_core::model::builds::verdict::WebhookState;
use surehook_core::model::builds::{
    BuildPolicy, Coverage, Decision, ExpectationState, Judgment, LabeledFacts, Lesson, NeededFact, Queue, QueueEntry,
    RequestedFacts, Rule, Update, UsualBuilds, UsualFacts, judge, step, update_to_judge,
};
use surehook_runtime::{Database, DatabaseError};

use super::due::DueReader;
use super::rescue::Rescues;
use super::sql::deadline_checks::BuildCheck;
use super::sql::expected::{self, ExpectedBuild};
use super::sql::{due, excuses, keys, list, precedents, queues};
use super::{read_usual, triggers};

/// One build in one run of the deadline check.
pub(super) struct Examination<'a> {
    pub(super) database: &'a Database,
    pub(super) check: &'a BuildCheck,
    pub(super) policy: &'a BuildPolicy,
    pub(super) labeled: &'a LabeledFacts,
    pub(super) build: &'a ExpectedBuild,
}

/// The outcome of [`Examination::run`].
pub(super) enum Examined<'a> {
    NeedsQueue,
    /// See [`Decision::unread`].
    Decided {
        unread: Vec<&'a QueueEntry>,
    },
}

impl<'a> Examination<'a> {
    /// Calls [`step`] until it decides, and reads each fact that it asks for. Without a `queue`, an overdue build stays
    /// undecided.
    pub(super) async fn run(&self, queue: Option<&'a Queue>) -> Result<Examined<'a>, DatabaseError> {
        let Self { database, check, policy, labeled, build } = *self;
        let rescues = Rescues { database, check };

        let mut stored = build.stored(check.alive_at);
        let mut requested = RequestedFacts { queue, ..RequestedFacts::default() };
        loop {
            match step(labeled, stored, &requested) {
                // The caller reads the queues of all overdue builds together, and then calls again.
                Err(NeededFact::Queue) => {
                    self.record_progress(labeled.coverage(&build.push)).await?;
                    return Ok(Examined::NeedsQueue);
                }
                Err(NeededFact::Usual) => {
                    requested.usual = Some(Box::pin(self.usual_facts()).await?);
                    // The conflict may have been read before the survey found the usual CI.
                    if stored.has_conflict
                        && Box::pin(triggers::builds_despite_conflict(database, build, labeled)).await?
                    {
                        stored.has_conflict = false;
                    }
                }
                Err(NeededFact::Rescue { due_at }) => {
                    requested.rescue = Some(Box::pin(rescues.facts(build, policy, due_at)).await?);
                }
                Ok(decision) => {
                    Box::pin(self.store(&decision)).await?;

                    // If the outbox refuses a rescue, the rules decide again, and know of the refusal.
                    match &mut requested.rescue {
                        Some(rescue) if decision.rule == Rule::Rescue => {
                            rescue.webhooks = Box::pin(rescues.send(build, policy)).await?;
                            if rescue.webhooks != WebhookState::Refused {
                                return Ok(Examined::Decided { unread: Vec::new() });
                            }
                        }
                        _ => return Ok(Examined::Decided { unread: decision.unread }),
                    }
                }
            }
        }
    }

    /// Reads what shows whether the CI server usually builds an update like this one.
    async fn usual_facts(&self) -> Result<UsualFacts<'a>, DatabaseError> {
        let Self { database, labeled, build, .. } = *self;
        let push = &build.push;
        let keys = keys::of_update(database, &labeled.facts.update(push), labeled.built_inner_head(push)).await?;
        let excuses = excuses::of_repository(&database.session().await?, build.endpoint_id, push.repository_id).await?;

        // In this order, because a survey stores its precedents before it ends.
        let is_survey_pending = precedents::is_survey_pending(database, build).await?;
        let usual = read_usual(database, &labeled.policy, push.repository_id).await?;

        let learned = Cow::Owned(UsualBuilds { excuses, ..usual });
        let actions = Box::pin(triggers::examine_overdue(database, build, labeled)).await?;
        Ok(UsualFacts { learned, keys, actions, is_survey_pending, is_partly_unreadable: build.forge_error.is_some() })
    }

    /// The new state is saved last, so that a crash repeats the other writes.
    async fn store(&self, decision: &Decision<'_>) -> Result<(), DatabaseError> {
        let Self { database, policy, labeled, build, .. } = *self;

        // Progress and lessons count even if the state stays the same.
        self.record_progress(decision.coverage).await?;
        for lesson in &decision.lessons {
            learn(database, build, &labeled.facts.update(&build.push), lesson).await?;
        }

        if decision.next == build.expectation {
            return Ok(());
        }

        if build.expectation.becomes_missing(decision.next) {
            let endpoint = policy.endpoint_name.as_str();
            let commit = build.push.commit_sha.as_str();
            tracing::warn!(endpoint, repository = build.repository.as_str(), commit, "a build is missing");
        }
        if decision.next.state == ExpectationState::Finished {
            Box::pin(self.judge_late_result(decision.coverage)).await?;
        }
        expected::save(database, build, decision).await
    }

    /// The chat reports the result of a build that was missing. Green statuses end its page, but may not be a pass.
    async fn judge_late_result(&self, coverage: Coverage<'_>) -> Result<(), DatabaseError> {
        let Self { database, check, labeled, build, .. } = *self;
        let event_id = build.push.event_id;
        if !list::missed(database, &[event_id]).await?.contains(&(event_id, build.endpoint_id)) {
            return Ok(());
        }

        // A green status is doubtful unless the update has passed, with every workflow that was due.
        let mut is_doubtful = coverage.status.is_some_and(|status| status.state == StatusState::Success);
        if is_doubtful && let Some(update) = update_to_judge(labeled, &build.push) {
            let due = DueReader::new(database, &[event_id]).await?.read(labeled, &update).await?;
            is_doubtful = !matches!(judge(labeled, &update, &due, check.alive_at), Judgment::Passed);
        }
        due::save_late_doubt(database, build, is_doubtful).await
    }

    async fn record_progress(&self, coverage: Coverage<'_>) -> Result<(), DatabaseError> {
        let Some(progressed_at) = coverage.progressed_at else { return Ok(()) };
        queues::record_progress(self.database, self.build, progressed_at).await
    }
}

/// Stores what each build or miss teaches about the updates that a CI server does not build.
///
/// Idempotent.
pub(super) async fn learn(
    database: &Database,
    build: &ExpectedBuild,
    update: &Update,
    lesson: &Lesson,
) -> Result<(), DatabaseError> {
    if let Some(missed) = lesson.missed() {
        keys::save_missed(database, build, missed).await?;
    }

    let known = excuses::of_repository(&database.session().await?, build.endpoint_id, build.push.repository_id).await?;
    if known.0.is_empty() && matches!(lesson, Lesson::BuiltLate) {
        return Ok(());
    }

    let keys = match lesson.keys() {
        Some(keys) => keys.clone(),
        None => keys_of(database, build, update).await?,
    };
    let teach = |excuses: &mut Excuses| lesson.teach(excuses, &keys, build.push.pushed_at);

    // Most builds teach nothing, and then need no transaction.
    let mut learned = known.clone();
    teach(&mut learned);
    if learned == known { Ok(()) } else { excuses::change(database, build, teach).await }
}

/// Those of a missed build outlast its event.
async fn keys_of(database: &Database, build: &ExpectedBuild, update: &Update) -> Result<UpdateKeys, DatabaseError> {
    let stored = keys::find_missed(&database.session().await?, build.push.event_id, build.endpoint_id).await?;
    match stored {
        Some(missed) => Ok(missed.keys),
        None => Ok(keys::of_update(database, update, None).await?.head),
    }
}
