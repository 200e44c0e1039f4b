//! Decides whether the failures of many owners' endpoints probably have one cause, on surehook's side. Pure.
//!
//! They do if at least three owners begin to fail in the same way within an hour, and outnumber the owners whose
//! requests have ended differently since then. Idle owners, and those that were failing before, count for neither side.

use std::collections::{BTreeMap, HashSet};

use jiff::{SignedDuration, Timestamp};

/// Fewer owners can fail together by chance.
pub(crate) const OWNERS_MIN: usize = 3;
/// Owners begin to fail together if they do so within this time.
const TOGETHER_WITHIN: SignedDuration = SignedDuration::from_hours(1);
/// Requests for one burst of events start in any order, so a different failure this much earlier counts as well.
const SAME_BURST: SignedDuration = SignedDuration::from_mins(1);

/// An endpoint whose requests have failed since its last success.
#[derive(Clone, Debug)]
pub(crate) struct OwnedFailure {
    pub(crate) owner: String,
    pub(crate) endpoint: String,
    pub(crate) began_at: Timestamp,
    pub(crate) cause: String,
    /// The endpoint is active, and has been failing for a minute.
    pub(crate) has_lasted: bool,
}

/// A failure that many owners share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedFailure {
    /// The number of owners.
    pub owners: usize,
    /// When the first of them began to fail.
    pub began_at: Timestamp,
    /// The name of that owner's endpoint.
    pub endpoint: String,
    /// The cause code of that endpoint.
    pub cause: String,
}

impl OwnedFailure {
    /// The HTTP status. A broken network shows as any of the causes without one, so those are all the same way to fail.
    fn status(&self) -> Option<&str> {
        self.cause.strip_prefix("http_")
    }
}

/// `failures` are ordered by their beginning. `success_times` has the latest success of each owner, in order.
pub(crate) fn find(failures: &[OwnedFailure], success_times: &[Timestamp]) -> Option<SharedFailure> {
    let mut by_status: BTreeMap<Option<&str>, Vec<&OwnedFailure>> = BTreeMap::new();
    for failure in failures.iter().filter(|failure| failure.has_lasted) {
        by_status.entry(failure.status()).or_default().push(failure);
    }
    let mut candidates = by_status.values().flat_map(|alike| (0..alike.len()).map(move |start| &alike[start..]));
    candidates.find_map(|alike| beginning_with(alike, failures, success_times))
}

/// The shared failure that begins with the first of `alike`, if there is one.
fn beginning_with(alike: &[&OwnedFailure], all: &[OwnedFailure], success_times: &[Timestamp]) -> Option<SharedFailure> {
    let first = *alike.first()?;
    let succeeded = success_times.len() - success_times.partition_point(|at| *at < first.began_at);
    let together = &alike[..alike.partition_point(|other| other.began_at <= first.began_at + TOGETHER_WITHIN)];
    // Usually the other owners succeed, and no owners need to be counted.
    if together.len() <= succeeded {
        return None;
    }
    let owners = count_owners(together.iter().copied());
    let is_different =
        |other: &&OwnedFailure| other.status() != first.status() && other.began_at >= first.began_at - SAME_BURST;
    let is_shared = owners >= OWNERS_MIN && owners > succeeded + count_owners(all.iter().filter(is_different));
    is_shared.then(|| SharedFailure {
        owners,
        began_at: first.began_at,
        endpoint: first.endpoint.clone(),
        cause: first.cause.clone(),
    })
}

fn count_owners<'a>(failures: impl Iterator<Item = &'a OwnedFailure>) -> usize {
    failures.map(|failure| failure.owner.as_str()).collect::<HashSet<_>>().len()
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: i64 = 86_400;

    /// A number of owners, the cause with which they began to fail or `ok` for their last success, and its second.
    type Group = (usize, &'static str, i64);

    fn failure(owner: String, cause: &str, second: i64) -> OwnedFailure {
        let began_at = Timestamp::from_second(second).unwrap();
        OwnedFailure { endpoint: owner.clone(), owner, began_at, cause: cause.into(), has_lasted: true }
    }

    fn owners_sharing(groups: &[Group]) -> usize {
        let mut all = Vec::new();
        for (group, (count, cause, second)) in groups.iter().enumerate() {
            all.extend((0..*count).map(|number| failure(format!("{group}-{number}"), cause, *second)));
        }
        all.sort_by_key(|failure| failure.began_at);
        let (successes, failures): (Vec<_>, Vec<_>) = all.into_iter().partition(|failure| failure.cause == "ok");
        let successes = Vec::from_iter(successes.into_iter().map(|success| success.began_at));
        find(&failures, &successes).map_or(0, |shared| shared.owners)
    }

    #[test]
    fn the_faults_of_customers_are_not_shared() {
        let cases: [&[Group]; 8] = [
            &[(20, "http_500", 0), (180, "ok", 1)],
            &[(20, "connection_refused", 0), (180, "ok", 1)],
            &[(11, "timeout", 0), (189, "ok", 0)],
            &[(2, "dns", 0), (1, "ok", 1)],
            &[(2, "dns", 0)],
            &[(3, "dns", 0), (3, "ok", 1)],
            // Each in its own way, while nobody else gets a request.
            &[(3, "http_500", 0), (2, "http_404", 0), (2, "http_301", 1), (4, "timeout", 2)],
            // One after another.
            &[(1, "dns", 0), (1, "dns", DAY_S), (1, "dns", 2 * DAY_S)],
        ];
        for groups in cases {
            assert_eq!(owners_sharing(groups), 0, "{groups:?}");
        }
    }

    #[test]
    fn a_broken_network_is_shared() {
        let cases: [(&[Group], usize); 6] = [
            (&[(200, "dns", 0)], 200),
            (&[(1, "connection_lost", 0), (1, "timeout", 600), (1, "dns", 1_200)], 3),
            // Most owners are idle.
            (&[(197, "ok", -1), (3, "timeout", 0)], 3),
            // Some have long been dead.
            (&[(9, "http_500", -DAY_S), (5, "dns", -DAY_S), (180, "ok", -1), (4, "dns", 0)], 4),
            // A few are still reachable.
            (&[(190, "unreachable", 0), (10, "ok", 30)], 190),
            // A proxy responds for all.
            (&[(5, "http_503", 0), (195, "ok", -5)], 5),
        ];
        for (groups, expected) in cases {
            assert_eq!(owners_sharing(groups), expected, "{groups:?}");
        }
    }

    #[test]
    fn only_lasting_failures_of_different_owners_count() {
        let of_one_owner = vec![failure("acme".into(), "dns", 0); 5];
        assert_eq!(find(&of_one_owner, &[]), None);
        let brief = |owner: &str| OwnedFailure { has_lasted: false, ..failure(owner.into(), "dns", 0) };
        assert_eq!(find(&["a", "b", "c"].map(brief), &[]), None);
    }
}
