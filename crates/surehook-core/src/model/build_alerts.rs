//! Gathers the missing builds of one endpoint into alerts. Pure.
//!
//! Each missing build belongs to one alert. Separate faults are sent one by one. In an outage, the wait before the next
//! alert grows, so that a few alerts cover all repositories.

#[cfg(test)]
mod tests;

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

/// Alerts this old do not delay a new one.
pub const HISTORY: SignedDuration = SignedDuration::from_hours(6);
/// A series of alerts ends when there is nothing new to report for this long.
const SERIES_PAUSE: SignedDuration = SignedDuration::from_mins(30);
const WAIT_MIN: SignedDuration = SignedDuration::from_secs(10);
const WAIT_MAX: SignedDuration = SignedDuration::from_hours(1);
/// Up to this many reported repositories count as separate faults, and add nothing to the wait.
const SEPARATE_FAULTS_MAX: usize = 5;
const WAIT_PER_REPOSITORY_S: i64 = 600;
/// The wait is at most this multiple of the series' duration, so that the end of a short outage is reported soon.
const WAIT_PER_DURATION: i32 = 4;

/// The missing builds of one repository that belong to the same open alert, or to none.
#[derive(Clone, Debug)]
pub struct Misses {
    pub repository_id: Uuid,
    pub repository: String,
    pub alert_id: Option<Uuid>,
    pub builds: i64,
    pub newest_event_id: Uuid,
    pub newest_delivered_at: Timestamp,
    pub first_missed_at: Timestamp,
    pub last_missed_at: Timestamp,
    /// When the latest build of the repository that worked at this endpoint began.
    pub worked_at: Option<Timestamp>,
}

/// An alert that is open, or is younger than [`HISTORY`].
#[derive(Clone, Debug)]
pub struct BuildAlert {
    pub alert_id: Uuid,
    pub subject: String,
    pub opened_at: Timestamp,
    /// When the first of its builds became missing.
    pub missed_at: Timestamp,
    pub is_open: bool,
    /// Release 0.3.0 opened it, for all builds of the endpoint, and it has been given none yet.
    pub is_inherited: bool,
}

/// Gives the misses without an alert to an open alert that already reports their cause.
pub fn join(alerts: &[BuildAlert], misses: &mut [Misses]) {
    let inherited = alerts.iter().find(|alert| alert.is_open && alert.is_inherited).map(|alert| alert.alert_id);
    for index in 0..misses.len() {
        let new = &misses[index];
        if new.alert_id.is_some() {
            continue;
        }
        let reported = misses.iter().filter(|old| old.repository_id == new.repository_id && old.alert_id.is_some());
        let latest = reported.max_by_key(|old| old.last_missed_at);
        let unrepaired = latest.filter(|old| new.worked_at <= Some(old.last_missed_at));
        misses[index].alert_id = unrepaired.and_then(|old| old.alert_id).or(inherited);
    }
}

/// Whether an open alert has nothing left to report.
pub fn is_over(alert: &BuildAlert, misses: &[Misses]) -> bool {
    !misses.iter().any(|group| group.alert_id == Some(alert.alert_id))
}

/// When the misses without an alert get a new one; `None` if there are none. `alerts` are ordered oldest first.
pub fn next_alert_at(alerts: &[BuildAlert], misses: &[Misses]) -> Option<Timestamp> {
    let waiting = || misses.iter().filter(|group| group.alert_id.is_none());
    let missed_at = waiting().map(|group| group.first_missed_at).min()?;
    let series = series(alerts, missed_at);
    let (Some(first), Some(last)) = (series.first(), series.last()) else { return Some(missed_at) };
    // A build that worked after the last alert shows that the outage is over, however many builds it has left missing.
    let has_recovered = waiting().any(|group| group.worked_at > Some(last.opened_at));
    let reported = series.iter().map(|alert| if has_recovered { 1 } else { repositories(alert, misses).max(1) });
    let excess = i64::try_from(reported.sum::<usize>().saturating_sub(SEPARATE_FAULTS_MAX)).unwrap_or(i64::MAX);
    let by_size = SignedDuration::from_secs(excess.saturating_mul(WAIT_PER_REPOSITORY_S));
    let by_duration = last.opened_at.duration_since(first.opened_at).saturating_mul(WAIT_PER_DURATION);
    Some(last.opened_at + by_size.min(by_duration).clamp(WAIT_MIN, WAIT_MAX))
}

/// The latest alerts that lead up to a miss without a pause.
fn series(alerts: &[BuildAlert], mut missed_at: Timestamp) -> &[BuildAlert] {
    let mut start = alerts.len();
    while start > 0 && missed_at.duration_since(alerts[start - 1].opened_at) < SERIES_PAUSE {
        start -= 1;
        missed_at = alerts[start].missed_at;
    }
    &alerts[start..]
}

fn repositories(alert: &BuildAlert, misses: &[Misses]) -> usize {
    let own = misses.iter().filter(|group| group.alert_id == Some(alert.alert_id));
    own.map(|group| group.repository_id).collect::<HashSet<_>>().len()
}
