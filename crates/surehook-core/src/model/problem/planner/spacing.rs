//! Spaces the pages of one kind, cause and scope.
//!
//! Separate faults are sent one by one. In an outage, the wait before the next page grows, so that a few pages name all
//! members.

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};

use super::trouble::Trouble;
use crate::model::problem::page::Page;

/// Pages this old do not delay a new one.
pub const HISTORY: SignedDuration = SignedDuration::from_hours(6);
/// A series of pages ends when there is nothing new to report for this long.
const SERIES_PAUSE: SignedDuration = SignedDuration::from_mins(30);
const WAIT_MIN: SignedDuration = SignedDuration::from_secs(10);
pub(super) const WAIT_MAX: SignedDuration = SignedDuration::from_hours(1);
/// Up to this many named members count as separate faults, and add nothing to the wait.
const SEPARATE_FAULTS_MAX: usize = 5;
const WAIT_PER_MEMBER_S: i64 = 600;
/// The wait is at most this multiple of the series' duration, so that the end of a short outage is reported soon.
const WAIT_PER_DURATION: i32 = 4;

/// When `group`, whose first member failed at `failed_at`, gets its page. `None` if it need not wait.
pub(super) fn due_at(
    pages: &[Page],
    lead: &Trouble<'_>,
    group: &[&Trouble<'_>],
    failed_at: Timestamp,
) -> Option<Timestamp> {
    let is_similar = |page: &&Page| {
        page.kind == lead.kind() && page.scope == lead.scope && page.message.cause.class() == lead.cause.class()
    };
    let similar = Vec::from_iter(pages.iter().filter(is_similar));
    let series = series(&similar, failed_at);
    let first = series.first()?;
    let last = series.last()?;
    // A member that worked after the last page shows that the outage is over, however many it has left in trouble.
    let has_recovered = group.iter().any(|trouble| trouble.has_worked_since(last.opened_at()));
    let named: usize = series.iter().map(|page| if has_recovered { 1 } else { members(page) }).sum();
    let excess = i64::try_from(named.saturating_sub(SEPARATE_FAULTS_MAX)).unwrap_or(i64::MAX);
    if excess == 0 && !last.is_open() {
        return None;
    }
    let by_size = SignedDuration::from_secs(excess.saturating_mul(WAIT_PER_MEMBER_S));
    let by_duration = last.opened_at().duration_since(first.opened_at()).saturating_mul(WAIT_PER_DURATION);
    Some(last.opened_at() + by_size.min(by_duration).clamp(WAIT_MIN, WAIT_MAX))
}

/// The latest pages that lead up to a failure without a pause.
fn series<'a>(pages: &'a [&'a Page], mut failed_at: Timestamp) -> &'a [&'a Page] {
    let mut start = pages.len();
    while start > 0 && failed_at.duration_since(pages[start - 1].opened_at()) < SERIES_PAUSE {
        start -= 1;
        failed_at = pages[start].failed_at;
    }
    &pages[start..]
}

/// The number of members that are still in trouble, but at least one.
fn members(page: &Page) -> usize {
    if !page.is_open() {
        return 1;
    }
    let ids = page.named.iter().map(|named| named.member.as_ref().unwrap_or(&named.subject));
    ids.collect::<HashSet<_>>().len().max(1)
}
