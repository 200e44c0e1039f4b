//! The deadline check of one server.
//!
//! It learns of deliveries from the attempt feed, so the delivery path does no work for it. Each step can be repeated,
//! because the position in the feed is saved last. `Checker::check` reads as the list of the steps:
//!
//! 1. Record a heartbeat, which postpones the deadlines after an interruption.
//! 2. Expect a build for each webhook that was delivered or withheld since the last run.
//! 3. Examine the builds whose facts have changed or whose deadline has passed.
//! 4. Review the rescues that are still undelivered.
//! 5. Examine the overdue builds again, with their queues. Only this step makes a build missing.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::builds::{BuildPolicy, BuildTarget, QueueEntry};
use surehook_outbox::model::end_reason::EndReason;
use surehook_runtime::{Database, DatabaseError};
use surehook_store::endpoints::build_policies;
use uuid::Uuid;

use super::declines::is_declined;
use super::examination::{Examination, Examined};
use super::heads::read_heads;
use super::queues::Queues;
use super::read_labeled;
use super::rescue::Rescues;
use super::sql::deadline_checks::{self, BuildCheck};
use super::sql::expected::{self, Delivered, ExpectedBuild};
use super::sql::{events, excuses, records, rescues, status_reads};
use crate::deliveries::sql::feed::{self, FeedPage, RecordedAttempt, feed_cursor_at};

/// A row can commit this long after its timestamp and still be noticed before the deadline.
pub(super) const COMMIT_DELAY_MAX: SignedDuration = SignedDuration::from_secs(15);
const ATTEMPTS_PER_PAGE: i64 = 200;
/// After this long, the rest of a backlog of attempts is left to the next run.
const READ_TIME_MAX: Duration = Duration::from_secs(20);
const BEAT_EVERY: Duration = Duration::from_secs(3);
const PRUNE_EVERY: Duration = Duration::from_secs(3600);

pub struct Checker {
    database: Database,
    storage_id: Uuid,
    retention_days: u16,
    /// Set at the start and after an error: statuses may have been refused.
    was_interrupted: bool,
    is_idle: bool,
    beat_at: Instant,
    prune_at: Instant,
    /// The repositories and commits whose statuses this run has asked for.
    requested_reads: HashSet<(Uuid, String)>,
}

impl Checker {
    pub fn new(database: Database, storage_id: Uuid, retention_days: u16) -> Self {
        let now = Instant::now();
        Self {
            database,
            storage_id,
            retention_days,
            was_interrupted: true,
            is_idle: false,
            beat_at: now,
            prune_at: now,
            requested_reads: HashSet::new(),
        }
    }

    pub async fn run_once(&mut self) -> Result<(), DatabaseError> {
        let result = self.check().await;
        self.was_interrupted = result.is_err();
        result?;

        if self.prune_at <= Instant::now() {
            self.prune().await?;
        }
        Ok(())
    }

    /// Whether the last run found no endpoint with a deadline, and left no expired rows.
    pub fn is_idle(&self) -> bool {
        self.is_idle && self.prune_at > Instant::now()
    }

    /// Deletes one batch of expired rows. If more remain, the next run continues.
    async fn prune(&mut self) -> Result<(), DatabaseError> {
        let has_more = deadline_checks::prune(&self.database, self.retention_days.into()).await?;
        if !has_more {
            let policies = self.policies().await?;
            excuses::forget_others(&self.database, &endpoint_ids(&policies)).await?;
            records::forget_others(&self.database, &endpoint_ids(&policies)).await?;
            self.prune_at = Instant::now() + PRUNE_EVERY;
        }
        Ok(())
    }

    async fn check(&mut self) -> Result<(), DatabaseError> {
        let policies = self.policies().await?;

        // Drop the builds that no endpoint waits for any longer. An idle checker has dropped them already.
        let stays_idle = self.is_idle && policies.is_empty();
        if !stays_idle {
            deadline_checks::forget_others(&self.database, self.storage_id, &endpoint_ids(&policies)).await?;
        }
        self.is_idle = policies.is_empty();

        // Record the heartbeat. The installation's first one starts the feed where the oldest deadline was set.
        let Some(enabled_at) = policies.iter().map(|policy| policy.updated_at).min() else { return Ok(()) };
        let first_cursor = serde_json::json!(feed_cursor_at(enabled_at)).to_string();
        let mut check =
            deadline_checks::beat(&self.database, self.storage_id, self.was_interrupted, &first_cursor).await?;
        self.beat_at = Instant::now();

        // Turn the new deliveries into expected builds.
        let is_complete = self.read_deliveries(&mut check).await?;

        // Examine what has changed. The periods of two runs overlap, so that a row that commits late is still seen.
        let since = check.checked_at.checked_sub(COMMIT_DELAY_MAX).unwrap_or(Timestamp::UNIX_EPOCH);
        let period = (since, check.alive_at);
        let builds = expected::to_examine(&self.database, self.storage_id, &policies, period).await?;
        let overdue = self.examine_all(&builds, &policies, &check, None).await?;

        // A status that has just been examined may have made a queued rescue unnecessary.
        Box::pin(self.review_rescues(&policies, &check)).await?;

        // Decide the overdue builds. Only now are their queues up to date, with the progress of the builds ahead.
        let queues = Queues::read(&self.database, &policies, &Vec::from_iter(&overdue), check.alive_at).await?;
        self.requested_reads.clear();
        self.examine_all(&overdue, &policies, &check, Some(&queues)).await?;

        // Save the progress. `checked_at` claims that all earlier deliveries are known, so it waits for a backlog.
        if is_complete {
            check.checked_at = check.alive_at;
        }
        deadline_checks::save(&self.database, self.storage_id, &check).await
    }

    /// Expects a build for each new delivery of a push or pull request. Returns whether it has read all attempts up to
    /// the present.
    async fn read_deliveries(&mut self, check: &mut BuildCheck) -> Result<bool, DatabaseError> {
        let started = Instant::now();
        while started.elapsed() < READ_TIME_MAX {
            let cursor = serde_json::from_str(&check.feed_cursor).unwrap_or_else(|_| feed_cursor_at(check.checked_at));
            let FeedPage { mut attempts, cursor, has_more, .. } =
                feed::feed(&self.database, None, None, Some(cursor), ATTEMPTS_PER_PAGE).await?;

            // Read after the attempts, so that an endpoint that has just got a deadline misses none.
            let policies = self.policies().await?;
            attempts.retain(|attempt| is_awaited(attempt, &policies, &check.endpoint_ids));
            self.expect(&attempts, &policies, check).await?;

            // Advance in memory only. A crash before the end of the run repeats these attempts.
            let previous = std::mem::replace(&mut check.feed_cursor, serde_json::json!(cursor).to_string());
            if !has_more {
                // The feed does not advance while a transaction that records attempts stays open.
                let has_advanced = previous != check.feed_cursor;
                if has_advanced {
                    check.endpoint_ids = endpoint_ids(&policies);
                }
                return Ok(has_advanced);
            }
            self.keep_alive(check).await?;
        }
        Ok(false)
    }

    /// Stores the build that each attempt should start, and whether the CI server has declined it.
    async fn expect(
        &mut self,
        attempts: &[RecordedAttempt],
        policies: &[BuildPolicy],
        check: &BuildCheck,
    ) -> Result<(), DatabaseError> {
        if attempts.is_empty() {
            return Ok(());
        }

        let event_ids = Vec::from_iter(attempts.iter().map(|attempt| attempt.event_id));
        let updates = events::updates(&self.database, &event_ids).await?;

        for attempt in attempts {
            // Only a push, or a pull request that the endpoint's settings include, needs a build.
            let Some(update) = updates.iter().find(|update| update.target.event_id == attempt.event_id) else {
                continue;
            };
            let policy = BuildPolicy::find(policies, attempt.endpoint_id);
            if !policy.is_some_and(|policy| policy.expect_pull_requests.includes(update)) {
                continue;
            }

            // A withheld webhook starts the deadline too, because the forge has sent its own.
            let delivered = Delivered {
                endpoint_id: attempt.endpoint_id,
                delivery_id: attempt.delivery_id,
                delivered_at: attempt.recorded_at,
                is_secondary: attempt.webhook_name.split(':').next() == Some("create"),
                is_sent: attempt.attempt.has_delivered(),
                push: &update.target,
            };
            expected::expect(&self.database, &delivered).await?;

            // Some CI servers say in their response that they will build nothing.
            if delivered.is_sent && is_declined(&self.database, attempt, update).await? {
                expected::decline(&self.database, attempt.endpoint_id, attempt.event_id).await?;
            }
            self.keep_alive(check).await?;
        }
        Ok(())
    }

    /// Reviews the rescues that have not been delivered, and withdraws those that are no longer needed.
    async fn review_rescues(&mut self, policies: &[BuildPolicy], check: &BuildCheck) -> Result<(), DatabaseError> {
        for (endpoint_id, event_id) in rescues::unsent(&self.database, self.storage_id).await? {
            if let Some(build) = expected::find(&self.database, endpoint_id, event_id).await? {
                let policy = BuildPolicy::find(policies, endpoint_id);
                Rescues { database: &self.database, check }.review(&build, policy).await?;
            }
            self.keep_alive(check).await?;
        }
        Ok(())
    }

    /// Updates the builds, one endpoint and ref at a time. Without `queues`, no build becomes missing, and those that
    /// would are returned.
    async fn examine_all(
        &mut self,
        builds: &[ExpectedBuild],
        policies: &[BuildPolicy],
        check: &BuildCheck,
        queues: Option<&Queues<'_>>,
    ) -> Result<Vec<ExpectedBuild>, DatabaseError> {
        let mut overdue = Vec::new();

        // The builds are sorted by endpoint, repository and ref.
        let groups = Vec::from_iter(builds.chunk_by(|one, other| group_of(one) == group_of(other)));
        for group in groups {
            if let Some(policy) = BuildPolicy::find(policies, group[0].endpoint_id) {
                overdue.extend(self.examine(group, policy, check, queues).await?);
            }
        }
        Ok(overdue)
    }

    /// Updates the builds that one endpoint expects for one ref.
    async fn examine(
        &mut self,
        builds: &[ExpectedBuild],
        policy: &BuildPolicy,
        check: &BuildCheck,
        queues: Option<&Queues<'_>>,
    ) -> Result<Vec<ExpectedBuild>, DatabaseError> {
        // Read the facts once for the whole ref, because the build of one push can cover another.
        read_heads(&self.database, policy, builds).await?;
        let pushes = Vec::from_iter(builds.iter().map(|build| &build.push));
        let labeled = read_labeled(&self.database, &pushes, policy).await?;
        let queue = queues.and_then(|queues| queues.of(policy));

        // Decide each build. The heartbeat borrows `self`, so the examination gets its own handle.
        let database = self.database.clone();
        let mut overdue = Vec::new();
        for build in builds {
            let examination = Examination { database: &database, check, policy, labeled: &labeled, build };
            match examination.run(queue).await? {
                Examined::NeedsQueue => overdue.push(build.clone()),
                Examined::Decided { unread } => self.request_reads(&unread).await?,
            }
            self.keep_alive(check).await?;
        }
        Ok(overdue)
    }

    /// Asks the forge's reader for the statuses of the builds ahead in a queue, once for each commit.
    async fn request_reads(&mut self, unread: &[&QueueEntry]) -> Result<(), DatabaseError> {
        for entry in unread {
            let BuildTarget { repository_id, commit_sha, .. } = &entry.push;
            if !entry.is_read_requested && self.requested_reads.insert((*repository_id, commit_sha.clone())) {
                status_reads::request(&self.database.session().await?, *repository_id, commit_sha).await?;
            }
        }
        Ok(())
    }

    /// Keeps a long run from counting as an interruption.
    async fn keep_alive(&mut self, check: &BuildCheck) -> Result<(), DatabaseError> {
        if self.beat_at.elapsed() >= BEAT_EVERY {
            deadline_checks::beat(&self.database, self.storage_id, false, &check.feed_cursor).await?;
            self.beat_at = Instant::now();
        }
        Ok(())
    }

    async fn policies(&self) -> Result<Vec<BuildPolicy>, DatabaseError> {
        build_policies::in_force(&self.database).await
    }
}

/// Whether the attempt delivered or withheld a webhook while its endpoint had a deadline. The endpoints in `known`
/// already had one before the attempt.
fn is_awaited(attempt: &RecordedAttempt, policies: &[BuildPolicy], known: &[Uuid]) -> bool {
    let is_withheld = attempt.attempt.end_reason.is_some_and(EndReason::is_withheld);
    let starts_build =
        |policy: &BuildPolicy| attempt.attempt.has_delivered() || (is_withheld && !policy.builds_only_what_is_sent());
    // Only an expected build can release what a gate has withheld, so a later change of the endpoint must not hide it.
    let is_held_by_gate = attempt.attempt.end_reason == Some(EndReason::WithheldByGate);
    let was_in_force = |policy: &BuildPolicy| {
        policy.endpoint_id == attempt.endpoint_id
            && (attempt.recorded_at >= policy.updated_at || known.contains(&policy.endpoint_id) || is_held_by_gate)
    };
    policies.iter().any(|policy| was_in_force(policy) && starts_build(policy))
}

fn group_of(build: &ExpectedBuild) -> (Uuid, Uuid, &str) {
    (build.endpoint_id, build.push.repository_id, &build.push.ref_name)
}

fn endpoint_ids(policies: &[BuildPolicy]) -> Vec<Uuid> {
    policies.iter().map(|policy| policy.endpoint_id).collect()
}
