//! The states of a delivery, and the steps that lead to each. SQL simulates only a crash, a restore or weeks of time.

use serde_json::json;

use super::steps::Step::{self, *};

const PAUSE: Step = Run("endpoint pause hook");
const REMOVE: Step = Run("endpoint remove hook");
const PASS: Step = Report { commit: 0, state: "success", description: "412 tests passed" };
const CHECK_BUILDS: Step = CheckBuilds { hours_later: 0 };
/// Later than the deadline of every endpoint here.
const MISS_DEADLINE: Step = CheckBuilds { hours_later: 2 };

/// Each wait is longer than the retry's with any jitter. The third ends after the fresh attempt has become due.
const SECONDS_BETWEEN_REJECTIONS: [u32; 5] = [10, 38, 22, 600, 600];

const EXPIRE_LEASE: &str = "UPDATE outbox_lanes SET leased_until = now(), ready_at = now()";
const PARK: &str = "
    UPDATE outbox_lanes
       SET ready_at = 'infinity', parked_seq = last_seq, parked_for = (SELECT repository_id::text FROM repositories)";
const ABANDON_REQUEST: &str = "UPDATE deployments SET busy_until = now() + interval '10 minutes'";
const EXPIRE_HISTORY: &str = "
    DELETE FROM outbox_attempts; DELETE FROM outbox_deliveries; DELETE FROM outbox_bodies;
    DELETE FROM pushes; DELETE FROM outbox_events";
/// As release 0.12.0 stores it.
const MARK_AS_STALE_ALERT: &str = "
    UPDATE outbox_attempts
       SET error = 'skipped because its alert was resolved before it could be delivered', cause_code = NULL
     WHERE ends = 'skipped'";

/// "Outdated" means that a newer event has followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    Queued,
    NoWorker,
    InFlight,
    LeaseExpired,
    Unavailable,
    Rejected,
    BehindRejected,
    /// A dead letter with `--on-dead block`.
    Blocking,
    BehindBlocking,
    /// The database was restored.
    Parked,
    /// An abandoned request to a deploy hook may still be running.
    AwaitingTimeout,
    Paused,
    PausedByOwner,
    PausedWithNewer,
    ResumedWithNewer,
    /// The receiver has responded with 410.
    Gone,
    Delivered,
    DeliveredThenPaused,
    DeliveredThenOutdated,
    /// The newer of two deployed commits, after a rollback to the older one.
    RolledBack,
    Dead,
    /// With the default number of attempts.
    RejectedUntilDead,
    DeadThenPaused,
    DeadThenOutdated,
    DeadThenRemoved,
    /// The dead letter has outlived its delivery and its event.
    DeadThenExpired,
    Dismissed,
    Replaying,
    Replayed,
    ReplayedWithNewId,
    Skipped,
    StaleAlert,
    NeverSent,
    Cancelled,
    BuildAwaited,
    BuildRunning,
    BuildPassed,
    BuildFailed,
    BuildCancelled,
    /// Only the next commit was built.
    BuildCovered,
    BuildMissing,
    BuildMissingWithoutUrl,
    BuildMissingThenOutdated,
    BuildMissingThenPaused,
    BuildMissingThenResent,
    BuildMissingThenDead,
    BuildDismissed,
    /// `--send if-missing` has sent the webhook of a missing build.
    Rescued,
    RescuedThenPassed,
    RescuedThenMissing,
    RescueRejected,
    PassedThenDead,
}

impl State {
    /// Whether the actions on the whole endpoint are recorded too. In the other states, they would repeat one of these.
    pub(super) fn concerns_endpoint(self) -> bool {
        use State::*;
        matches!(
            self,
            Queued
                | InFlight
                | Rejected
                | Blocking
                | Parked
                | AwaitingTimeout
                | Paused
                | PausedByOwner
                | PausedWithNewer
                | Gone
                | Dead
                | NeverSent
                | Cancelled
                | BuildMissingWithoutUrl
        )
    }

    pub(super) fn steps(self) -> Vec<Step> {
        use State::*;
        let one_attempt = || Set(json!({ "max_attempts": 1 }));
        let built = |state, description| Delivered.then([Report { commit: 0, state, description }, CHECK_BUILDS]);
        match self {
            Queued | NoWorker => vec![EmitSubject],
            InFlight => vec![EmitSubject, HoldRequest],
            LeaseExpired => InFlight.then([Sql(EXPIRE_LEASE)]),
            Unavailable => vec![EmitSubject, Deliver(503)],
            Rejected => vec![EmitSubject, Deliver(400)],
            BehindRejected => Rejected.then([EmitSubject]),
            Blocking => Dead.after(Set(json!({ "on_dead": "block" }))),
            BehindBlocking => Blocking.then([EmitSubject]),
            Parked => vec![EmitSubject, Sql(PARK)],
            AwaitingTimeout => Delivered.then([Sql(ABANDON_REQUEST), EmitSubject, Deliver(200)]),

            Paused => vec![PAUSE, EmitSubject],
            PausedByOwner => vec![RunAsOwner("endpoint pause hook"), EmitSubject],
            PausedWithNewer => Paused.then([Emit]),
            ResumedWithNewer => PausedWithNewer.then([Run("endpoint resume hook"), Deliver(200)]),
            Gone => vec![EmitSubject, Deliver(410)],

            Delivered => vec![EmitSubject, Deliver(200)],
            DeliveredThenPaused => Delivered.then([PAUSE]),
            DeliveredThenOutdated => Delivered.then([Emit, Deliver(200)]),
            RolledBack => {
                Delivered.then([EmitSubject, Deliver(200), Run("delivery redeliver D1 --force"), Deliver(200)])
            }

            Dead => Rejected.after(one_attempt()),
            RejectedUntilDead => Rejected
                .then(SECONDS_BETWEEN_REJECTIONS.into_iter().flat_map(|seconds| [Wait { seconds }, Deliver(400)])),
            DeadThenPaused => Dead.then([PAUSE]),
            DeadThenOutdated => Dead.then([Emit, Deliver(200)]),
            DeadThenRemoved => Dead.then([REMOVE]),
            DeadThenExpired => Dead.then([Sql(EXPIRE_HISTORY)]),
            Dismissed => Dead.then([Run("dlq dismiss THIS")]),
            Replaying => Dead.then([Run("dlq replay THIS")]),
            Replayed => Replaying.then([Deliver(200)]),
            ReplayedWithNewId => Dead.then([Run("dlq replay THIS --new-id"), Deliver(200)]),

            Skipped => vec![EmitSubject, Run("delivery skip THIS")],
            StaleAlert => Skipped.then([Sql(MARK_AS_STALE_ALERT)]),
            NeverSent => Delivered.after(Set(json!({ "send": "never", "expect_status": "*" }))),
            Cancelled => vec![EmitSubject, REMOVE, Deliver(200)],

            BuildAwaited => Delivered.then([CHECK_BUILDS]),
            BuildRunning => built("pending", "Running"),
            BuildPassed => Delivered.then([PASS, CHECK_BUILDS]),
            BuildFailed => built("failure", "3 tests failed"),
            BuildCancelled => built("failure", "Has been cancelled"),
            BuildCovered => {
                let newer_passes = Report { commit: 1, state: "success", description: "412 tests passed" };
                DeliveredThenOutdated.then([newer_passes, CHECK_BUILDS])
            }
            BuildMissing | Rescued => Delivered.then([MISS_DEADLINE]),
            BuildMissingWithoutUrl => BuildMissing.after(Set(json!({ "url": "" }))),
            BuildMissingThenOutdated => BuildMissing.then([Emit, Deliver(200), CHECK_BUILDS]),
            BuildMissingThenPaused => BuildMissing.then([PAUSE]),
            BuildMissingThenResent => {
                BuildMissing.then([Run("delivery redeliver THIS --new-id"), Deliver(200), CHECK_BUILDS])
            }
            BuildMissingThenDead => {
                BuildMissing.then([one_attempt(), Run("delivery redeliver THIS --new-id"), Deliver(400), CHECK_BUILDS])
            }
            BuildDismissed => BuildMissing.then([Run("build dismiss --endpoint hook --event EVENT")]),

            RescuedThenPassed => Rescued.then([PASS, CHECK_BUILDS]),
            RescuedThenMissing => Rescued.then([MISS_DEADLINE]),
            RescueRejected => Dead.then([MISS_DEADLINE]),
            PassedThenDead => Dead.then([PASS, CHECK_BUILDS]),
        }
    }

    fn then(self, later: impl IntoIterator<Item = Step>) -> Vec<Step> {
        self.steps().into_iter().chain(later).collect()
    }

    fn after(self, first: Step) -> Vec<Step> {
        [first].into_iter().chain(self.steps()).collect()
    }
}
