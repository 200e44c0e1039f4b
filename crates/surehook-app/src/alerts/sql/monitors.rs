//! The table `alert_monitors`, which shows the release that decides about alerts during a rolling upgrade.
//!
//! Releases with different rules would resolve and reopen each other's alerts. The oldest one decides, because it
//! cannot know about the later ones.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};

use super::outages::LATE_MAX_S;

/// The version of this release, without a suffix such as `-rc.1`.
pub(crate) const RELEASE: &str = concat!(
    env!("CARGO_PKG_VERSION_MAJOR"),
    ".",
    env!("CARGO_PKG_VERSION_MINOR"),
    ".",
    env!("CARGO_PKG_VERSION_PATCH")
);

/// Whether a process of an earlier release still checks for alerts. A check from the future does not count, so a clock
/// that was set back cannot silence the alerts.
pub async fn is_earlier_release_deciding(client: &impl Sql) -> Result<bool, DatabaseError> {
    statement!(
        CHECK_EARLIER_RELEASE = "
        SELECT EXISTS (
            SELECT FROM alert_monitors
             WHERE string_to_array(release, '.')::integer[] < string_to_array($1, '.')::integer[]
               AND clock_timestamp() BETWEEN checked_at AND due_at + make_interval(secs => $2))"
    );
    Ok(client.fetch_one(&CHECK_EARLIER_RELEASE, &[&RELEASE, &LATE_MAX_S]).await?.try_get(0)?)
}
