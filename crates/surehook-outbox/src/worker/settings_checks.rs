//! Confirms that the settings with which lanes send are still current, so that a pause or a change stops a busy lane.
//!
//! A claim confirms them, because it takes only the lanes of endpoints that are active and unchanged. After that, one
//! statement for all active lanes repeats the check twice a second. A lane starts no request on an older confirmation
//! than [`CONFIRMED_FOR`].
//!
//! A confirmation ages while its statement runs, so checks overlap on a slow database. At 1.2 s a statement, each arrives
//! with 0.6 s left, and the next one follows after 0.5 s.
//!
//! The poller cannot do this, because its interval is a setting, and it pauses after a slow poll. Nor can the heartbeat,
//! because a lock on `endpoints` must not make the worker look dead.
//!
//! Notifications cannot do it either, because they can be lost, and a pooler does not deliver them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use jiff::Timestamp;
use surehook_runtime::DatabaseError;
use surehook_runtime::error::error_chain;
use tokio::sync::{Mutex, watch};
use tokio::time::MissedTickBehavior;
use uuid::Uuid;

use super::Shared;
use crate::store::lanes::claim;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Counted from the start of the statement that confirmed the settings. The guarantee is two seconds.
const CONFIRMED_FOR: Duration = Duration::from_millis(1800);
/// More checks at a time would confirm nothing, because they would arrive too late.
const RUNNING_MAX: usize = 3;
/// How long a lane waits for a check before it is released.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// The settings of one claim.
#[derive(Clone, Copy, Debug)]
pub(super) struct ClaimedSettings {
    pub(super) endpoint_id: Uuid,
    pub(super) updated_at: Timestamp,
    /// When the statement of the claim started.
    pub(super) claimed_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SettingsState {
    Current,
    /// The endpoint was changed, paused or removed.
    Changed,
    /// The last confirmation is too old.
    Unconfirmed,
}

/// The result of the last check.
#[derive(Debug)]
pub(super) struct SettingsChecks(watch::Sender<Check>);

#[derive(Debug)]
struct Check {
    started_at: Instant,
    /// The `updated_at` of each endpoint that had active lanes, or `None` if the endpoint is not active.
    versions: HashMap<Uuid, Option<Timestamp>>,
}

impl Default for SettingsChecks {
    fn default() -> Self {
        Self(watch::Sender::new(Check { started_at: Instant::now(), versions: HashMap::new() }))
    }
}

impl SettingsChecks {
    pub(super) fn state(&self, settings: ClaimedSettings) -> SettingsState {
        self.0.borrow().state(settings, Instant::now())
    }

    /// Waits for a limited time while the settings are unconfirmed.
    pub(super) async fn wait_for_check(&self, settings: ClaimedSettings) {
        let mut checks = self.0.subscribe();
        let is_decided = |check: &Check| check.state(settings, Instant::now()) != SettingsState::Unconfirmed;
        let _ = tokio::time::timeout(WAIT_MAX, checks.wait_for(is_decided)).await;
    }

    /// Overlapping checks can end in any order.
    fn record(&self, check: Check) {
        self.0.send_modify(|last| {
            if check.started_at > last.started_at {
                *last = check;
            }
        });
    }
}

impl Check {
    fn state(&self, settings: ClaimedSettings, now: Instant) -> SettingsState {
        let is_after_claim = self.started_at > settings.claimed_at;
        let confirmed_at = match self.versions.get(&settings.endpoint_id).filter(|_| is_after_claim) {
            Some(version) if *version == Some(settings.updated_at) => self.started_at,
            Some(_) => return SettingsState::Changed,
            None => settings.claimed_at,
        };
        if now < confirmed_at + CONFIRMED_FOR { SettingsState::Current } else { SettingsState::Unconfirmed }
    }
}

pub(super) async fn run(shared: Arc<Shared>) {
    let worker_turn = Mutex::new(());
    let checks = async {
        let mut ticks = tokio::time::interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut running = FuturesUnordered::new();
        loop {
            tokio::select! {
                _ = ticks.tick(), if running.len() < RUNNING_MAX => {
                    running.push(tokio::time::timeout(shared.database.response_timeout(), check(&shared, &worker_turn)));
                }
                // After a failure, each lane sends for as long as its claim confirms. The poller reports the database.
                Some(ended) = running.next() => if let Ok(Err(error)) = ended {
                    tracing::debug!(error = %error_chain(&error), "cannot check the settings of active lanes");
                },
            }
        }
    };
    shared.stops.graceful.run_until_cancelled(checks).await;
}

async fn check(shared: &Shared, worker_turn: &Mutex<()>) -> Result<(), DatabaseError> {
    if shared.limiter.active() == 0 {
        return Ok(());
    }

    // The worker's other loops need the rest of its connections, so an overlapping check uses the general pool.
    let turn = worker_turn.try_lock();
    let session =
        if turn.is_ok() { shared.database.worker_session().await? } else { shared.database.session().await? };
    let endpoint_ids = shared.limiter.in_use(Duration::ZERO, 0);

    let started_at = Instant::now();
    let versions = claim::active_versions(&session, &endpoint_ids).await?;
    shared.settings_checks.record(Check { started_at, versions });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::SettingsState::{Changed, Current, Unconfirmed};
    use super::*;

    #[test]
    fn only_a_recent_claim_or_a_later_check_confirms_the_settings() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let (endpoint_id, version) = (Uuid::nil(), Timestamp::UNIX_EPOCH);
        let settings = ClaimedSettings { endpoint_id, updated_at: version, claimed_at: at(1000) };

        for (case, check_ms, found, now_ms, expected) in [
            ("a recent claim", 1200, None, 2400, Current),
            ("an old claim", 2900, None, 3000, Unconfirmed),
            ("a recent check", 5000, Some(Some(version)), 6400, Current),
            ("an old check", 5000, Some(Some(version)), 7000, Unconfirmed),
            ("a change", 1200, Some(Some(Timestamp::MAX)), 1300, Changed),
            ("a pause", 1200, Some(None), 1300, Changed),
            ("a pause that ended before the claim", 900, Some(None), 1300, Current),
        ] {
            let versions = HashMap::from_iter(found.map(|found| (endpoint_id, found)));
            assert_eq!(Check { started_at: at(check_ms), versions }.state(settings, at(now_ms)), expected, "{case}");
        }
    }

    #[test]
    fn a_late_result_of_an_earlier_check_does_not_hide_a_pause() {
        let checks = SettingsChecks::default();
        let claimed_at = Instant::now();
        let settings = ClaimedSettings { endpoint_id: Uuid::nil(), updated_at: Timestamp::UNIX_EPOCH, claimed_at };
        for (after_ms, version) in [(2, None), (1, Some(settings.updated_at))] {
            let started_at = claimed_at + Duration::from_millis(after_ms);
            checks.record(Check { started_at, versions: HashMap::from([(settings.endpoint_id, version)]) });
        }
        assert_eq!(checks.state(settings), Changed);
    }
}
