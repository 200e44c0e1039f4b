//! Adds the builds of a survey to their repository's record, which shows its usual CI server and its workflows.

use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use surehook_capture::repository::heads;
use surehook_core::model::builds::keys::UpdateKeys;
use surehook_core::model::builds::record::BuildRecord;
use surehook_core::model::builds::{
    BuildPolicy, CiFile, Due, ExpectationState, Judgment, LabeledFacts, Lack, RecordedUpdate, RequestedFacts,
    StoredBuild, Update, judge, judge_for_deployment, step,
};
use surehook_runtime::{Database, DatabaseError};
use uuid::Uuid;

use super::due::{Purpose, find_absent};
use super::heads::read_repository;
use super::reader::{ExtraRead, ReadError, client_of, read_now};
use super::sql::expected::{self, ExpectedBuild};
use super::sql::precedents::DueSurvey;
use super::sql::{due, facts, keys, records, status_reads};
use super::{read_labeled, triggers};

/// The most deleted files of one push whose workflows are identified.
const READ_FILES_MAX: usize = 20;
/// Earlier releases have not surveyed the builds of endpoints that expect all builds. Older ones are not worth a request.
const BACKLOG_AGE_MAX: SignedDuration = SignedDuration::from_hours(24);

/// The record of one survey's repository and endpoint.
pub(super) struct Recorder<'a> {
    pub(super) database: &'a Database,
    pub(super) due: &'a DueSurvey,
    pub(super) policy: &'a BuildPolicy,
    pub(super) record: BuildRecord,
}

impl<'a> Recorder<'a> {
    pub(super) async fn open(
        database: &'a Database,
        due: &'a DueSurvey,
        policy: &'a BuildPolicy,
    ) -> Result<Self, DatabaseError> {
        let record = records::find(&database.session().await?, due.endpoint_id, due.repository_id).await?;
        let mut recorder = Self { database, due, policy, record: record.for_glob(policy.context()) };
        if recorder.record.has_doubtful_seeds() {
            recorder.change(BuildRecord::drop_doubtful_seeds).await?;
        }
        Ok(recorder)
    }

    pub(super) async fn change(&mut self, rule: impl FnOnce(&mut BuildRecord)) -> Result<(), DatabaseError> {
        let key = (self.due.endpoint_id, self.due.repository_id);
        self.record = records::change(self.database, key, self.policy.context(), |record, _| rule(record)).await?;
        Ok(())
    }

    /// Records the survey's updates, which are oldest first. Returns the events of those that must be recorded later.
    pub(super) async fn record_all(&mut self, updates: &[Update]) -> Result<Vec<Uuid>, ReadError> {
        let mut builds = expected::of_events(self.database, &self.due.event_ids).await?;
        builds.retain(|build| build.endpoint_id == self.due.endpoint_id && build.expectation.started_at.is_some());
        if !self.policy.expects_only_usual() {
            builds.retain(|build| self.due.as_of.duration_since(build.expectation.counted_from) < BACKLOG_AGE_MAX);
        }

        let mut postponed = Vec::new();
        for update in updates {
            let event_id = update.target.event_id;
            if update.retires_workflow() {
                self.retire_files(update).await?;
            }
            if let Some(build) = builds.iter().find(|build| build.push.event_id == event_id)
                && !Box::pin(self.record_build(build, update)).await?
            {
                postponed.push(event_id);
            }
        }
        Ok(postponed)
    }

    /// Returns false if a workflow or job that the build lacks may still report.
    async fn record_build(&mut self, build: &ExpectedBuild, update: &Update) -> Result<bool, ReadError> {
        let keys = keys::of_update(self.database, update, None).await?.head;
        let labeled = read_labeled(self.database, &[&build.push], self.policy).await?;
        // The record may have been seeded since a bystander finished the build.
        if labeled.coverage(&build.push).bystander.is_some() {
            reconsider(self.database, build, &labeled, self.due.as_of).await?;
        }

        let absent = Box::pin(self.save_absent(build, &labeled, update, &[])).await?;
        // Otherwise the record would forget each job that starts later than one deadline.
        let judge = if self.policy.duty().awaits_pass() { judge_for_deployment } else { judge };
        if matches!(judge(&labeled, update, &absent, self.due.as_of), Judgment::Awaited(Lack::LaterJobs(_), _)) {
            return Ok(false);
        }

        let Some(recorded) = Box::pin(self.to_record(build, &labeled, &keys, &[])).await? else { return Ok(true) };
        let is_unusual =
            self.record.is_unusual(&update.class, &recorded) || (recorded.has_passed && !absent.is_empty());
        if !is_unusual {
            self.add(update, &labeled, Some(recorded)).await?;
            if !self.record.is_new(&update.class) {
                return Ok(true);
            }
        }

        if !self.read_after_deadline(build, is_unusual).await? {
            return Ok(false);
        }
        if is_unusual {
            self.note_deleted_files(update).await?;
        }
        let labeled = read_labeled(self.database, &[&build.push], self.policy).await?;
        let mut recorded = Box::pin(self.to_record(build, &labeled, &keys, &[])).await?;
        let absent = Box::pin(self.save_absent(build, &labeled, update, &[])).await?;
        let may_be_disabled = absent.has_workflows() && triggers::history_in(&self.record, &labeled, update).is_some();
        if may_be_disabled || recorded.as_ref().is_some_and(|recorded| !recorded.missed.is_empty()) {
            let disabled = Box::pin(self.disabled_workflows()).await?;
            self.change(|record| record.note_disabled(&disabled, update.target.pushed_at)).await?;
            Box::pin(self.save_absent(build, &labeled, update, &disabled)).await?;
            recorded = Box::pin(self.to_record(build, &labeled, &keys, &disabled)).await?;
        }
        self.add(update, &labeled, recorded).await?;
        Ok(true)
    }

    /// Stores and returns what is due for a build, and absent so far.
    async fn save_absent(
        &self,
        build: &ExpectedBuild,
        labeled: &LabeledFacts,
        update: &Update,
        disabled: &[String],
    ) -> Result<Due, DatabaseError> {
        let absent = find_absent(self.database, &self.record, labeled, update, Purpose::Survey { disabled }).await?;
        due::save(self.database, build, &absent).await?;
        Ok(absent)
    }

    /// What the record keeps of a build, including the workflows that it lacks so far. No trigger starts those
    /// whose paths are `disabled`.
    async fn to_record(
        &self,
        build: &ExpectedBuild,
        labeled: &LabeledFacts,
        keys: &UpdateKeys,
        disabled: &[String],
    ) -> Result<Option<RecordedUpdate>, DatabaseError> {
        let push = &build.push;
        let Some(mut recorded) = labeled.recorded_update(push, keys) else { return Ok(None) };
        let update = labeled.facts.update(push);

        let applies = labeled.policy.chooses_contexts() && build.is_on_forge;
        if let Some(history) = triggers::history_in(&self.record, labeled, &update).filter(|_| applies)
            && let Some(mut judged) =
                triggers::judge(self.database, push.repository_id, &history, update.trigger_input(None)).await?
        {
            judged.files.retain(|file| !disabled.contains(&file.path));
            recorded.missed = history.missed(&judged, (&update, &recorded), triggers::statuses_of(labeled, &update));
        }
        Ok(Some(recorded))
    }

    async fn disabled_workflows(&self) -> Result<Vec<String>, ReadError> {
        let Some(source) = status_reads::source(self.database, self.due.repository_id).await? else {
            return Ok(Vec::new());
        };
        let client = client_of(self.database, source.connection_id).await?.keeping_reserve();
        Ok(client.disabled_workflow_paths(&source.name).await?)
    }

    /// The endpoint may not get the push to the default branch that has deleted a workflow's file.
    async fn note_deleted_files(&mut self, update: &Update) -> Result<(), DatabaseError> {
        let repository_id = self.due.repository_id;
        let read = |git_dir: &Path, id| heads::default_branch(git_dir, id, 0);
        let Some((branch, _)) = read_repository(self.database, repository_id, read).await? else { return Ok(()) };
        let Some(since) = self.record.start_of(&update.class) else { return Ok(()) };

        let pushes = facts::latest_pushes(self.database, repository_id, &format!("refs/heads/{branch}"), since).await?;
        for push in pushes.iter().filter(|push| !push.deleted_ci_files.is_empty()) {
            self.retire_files(push).await?;
        }
        Ok(())
    }

    /// Reads the files that a push deletes from the head before it, because only a workflow's file has its name.
    async fn retire_files(&mut self, push: &Update) -> Result<(), DatabaseError> {
        let paths = push.deleted_ci_files.clone();
        let previous_head = push.previous_head.clone().unwrap_or_default();
        let read = move |git_dir: &Path, id| {
            let readable = paths.iter().take(READ_FILES_MAX);
            Some(Vec::from_iter(readable.map(|path| heads::file(git_dir, id, &previous_head, path))))
        };
        let contents = read_repository(self.database, self.due.repository_id, read).await?.unwrap_or_default();

        self.change(|record| {
            for (index, path) in push.deleted_ci_files.iter().enumerate() {
                if let Some(file) = CiFile::of(path, contents.get(index).and_then(Option::as_deref)) {
                    record.retire_file(&file, push.target.pushed_at);
                }
            }
        })
        .await
    }

    /// A finished build is not read again otherwise. Returns false before its deadline, or if the read fails.
    async fn read_after_deadline(&self, build: &ExpectedBuild, is_unusual: bool) -> Result<bool, ReadError> {
        let waited = self.due.as_of.duration_since(build.expectation.counted_from);
        if waited < SignedDuration::from_secs(self.policy.within_s().into()) {
            return Ok(false);
        }
        // Without a page that depends on the record, the stored statuses are enough to start it.
        if !is_unusual && !self.policy.expects_only_usual() {
            return Ok(true);
        }

        let Some(source) = status_reads::source(self.database, self.due.repository_id).await? else { return Ok(true) };
        let client = client_of(self.database, source.connection_id).await?.keeping_reserve();
        let read = read_now(self.database, client, &source, &build.push.commit_sha, Duration::ZERO).await?;
        Ok(read != ExtraRead::Failed)
    }

    async fn add(
        &mut self,
        update: &Update,
        labeled: &LabeledFacts,
        recorded: Option<RecordedUpdate>,
    ) -> Result<(), DatabaseError> {
        self.change(|record| {
            record.note_contexts(labeled.all_counted());
            record.add(&update.class, recorded);
        })
        .await
    }
}

/// Stores the state that a build has after a change of the record. The deadline check notices only new statuses, and
/// alone decides that a build is missing.
pub(super) async fn reconsider(
    database: &Database,
    build: &ExpectedBuild,
    labeled: &LabeledFacts,
    now: Timestamp,
) -> Result<(), DatabaseError> {
    let stored = StoredBuild { known_until: now, ..build.stored(now) };
    let Ok(decision) = step(labeled, stored, &RequestedFacts::default()) else { return Ok(()) };
    if decision.next == build.expectation || decision.next.state == ExpectationState::Missing {
        return Ok(());
    }
    expected::save(database, build, &decision).await
}
