//! Spaces the open pages of one kind, cause and scope. A fault that has ended delays no other.
//!
//! Separate faults are sent one by one. In an outage, the wait before the next page grows, so that a few pages name all
//! members.

use std::collections::HashSet;

use jiff::{SignedDuration, Timestamp};
use surehook_core::model::alerts::problem::page::{NamedMember, Page};
use surehook_core::model::alerts::problem::scopes::is_outbound_fault;

use super::failing::FailingMember;

/// A series of pages ends when there is nothing new to report for this long.
const SERIES_PAUSE: SignedDuration = SignedDuration::from_mins(30);
const WAIT_MIN: SignedDuration = SignedDuration::from_secs(10);
pub(super) const WAIT_MAX: SignedDuration = SignedDuration::from_hours(1);
/// Up to this many named members count as separate faults, and add nothing to the wait.
const SEPARATE_FAULTS_MAX: usize = 5;
const WAIT_PER_MEMBER_S: i64 = 600;
/// The wait is at most this multiple of the series' duration, so that the end of a short outage is reported soon.
const WAIT_PER_DURATION: i32 = 4;
const WORSE_FACTOR: u64 = 10;

/// Whether this many failures need a new message, after one that counted some.
pub(super) fn is_much_worse(failures: u64, counted: u64) -> bool {
    counted > 0 && failures / counted >= WORSE_FACTOR
}

/// When `group`, whose first member failed at `failed_at`, gets its page. `None` if it need not wait.
pub(super) fn due_at(
    pages: &[Page],
    lead: &FailingMember<'_>,
    group: &[&FailingMember<'_>],
    failed_at: Timestamp,
) -> Option<Timestamp> {
    // All hosts share the scope of such a fault, although each can have it for its own reason.
    let is_outbound = is_outbound_fault(lead.kind, lead.member.cause);
    let names_group =
        |page: &Page| page.named.iter().any(|named| group.iter().any(|failing| failing.has_host_of(named)));
    let is_similar = |page: &&Page| {
        let is_same_fault = page.kind == lead.kind && page.message.cause.class() == lead.member.cause.class();
        is_same_fault && page.scope == lead.scope && (!is_outbound || names_group(page))
    };
    let similar = Vec::from_iter(pages.iter().filter(is_similar).filter(|page| page.is_open() && members(page) > 0));
    let series = series(&similar, failed_at);
    let first = series.first()?;
    let last = series.last()?;
    if is_much_worse(group.iter().map(|failing| failing.member.failures).sum(), last.failures()) {
        return Some(last.opened_at() + WAIT_MIN);
    }
    // A member that worked after the last page shows that the outage is over, however many it has left failing.
    let has_recovered = group.iter().any(|failing| failing.has_worked_since(last.opened_at()));
    let named: usize = series.iter().map(|page| if has_recovered { 1 } else { members(page) }).sum();
    let excess = i64::try_from(named.saturating_sub(SEPARATE_FAULTS_MAX)).unwrap_or(i64::MAX);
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

/// The number of members that are still failing.
fn members(page: &Page) -> usize {
    let failing = page.named.iter().filter(|named| named.recovered_at.is_none());
    failing.map(NamedMember::id).collect::<HashSet<_>>().len()
}
