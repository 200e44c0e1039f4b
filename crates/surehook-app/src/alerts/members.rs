//! Gives the problems about an endpoint's deliveries their cause and members.
//!
//! The members of failing, waiting and dead deliveries are their repositories. An open circuit affects the whole endpoint.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use surehook_core::model::alerts::problem::{Cause, EVENT_TYPE_PREFIX, Kind, Listing, Member, Problem};
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::alerts::changes;
use uuid::Uuid;

use super::delivery_text::{NAME_CHARS_MAX, describe};
use super::sql::failures::{self, FailureGroup, Undelivered};
use crate::wording::count;

/// A delivery gets a fresh attempt after a minute. This leaves time for its result.
pub(super) const FAILING_MAX_S: f64 = 65.0;
const GONE: Cause = Cause::Http(410);

/// `pending_max` is the age at which a delivery becomes a member of `oldest_pending`.
pub(super) async fn add(
    client: &impl Sql,
    problems: &mut [Problem],
    pending_max: Duration,
) -> Result<(), DatabaseError> {
    let pending_kinds =
        [Kind::AlertEndpointFailing, Kind::CircuitOpen, Kind::EndpointFailing, Kind::EndpointGone, Kind::OldestPending];
    let pending = read(client, problems, &pending_kinds, Undelivered::Pending).await?;
    let dead =
        read(client, problems, &[Kind::AlertEndpointFailing, Kind::DeadLetters], Undelivered::DeadLetters).await?;
    let earlier = read_earlier(client, problems, &[Kind::CircuitOpen, Kind::OldestPending]).await?;

    for problem in problems {
        let pending = pending.get(&problem.subject).map_or(&[][..], Vec::as_slice);
        let dead = dead.get(&problem.subject).map_or(&[][..], Vec::as_slice);
        let earlier = earlier.get(&(problem.kind, problem.subject.clone()));
        complete(problem, pending, dead, earlier, pending_max);
    }
    Ok(())
}

/// Completes a problem from the groups of its endpoint. `earlier` is the problem as the previous check stored it.
pub(super) fn complete(
    problem: &mut Problem,
    pending: &[FailureGroup],
    dead: &[FailureGroup],
    earlier: Option<&Problem>,
    pending_max: Duration,
) {
    match problem.kind {
        Kind::EndpointGone if pending.iter().any(|group| cause(group) == GONE) => problem.cause = GONE,
        // It was disabled after other failures.
        Kind::EndpointGone => problem.cause = latest_cause(pending).or(GONE),
        Kind::CircuitOpen => problem.cause = circuit_cause(pending, earlier),
        Kind::AlertEndpointFailing => problem.cause = latest_cause(pending).or(latest_cause(dead)),
        Kind::DeadLetters => list(problem, dead_letters(problem, dead), dead),
        Kind::EndpointFailing => list(problem, failing(problem, pending), pending),
        Kind::OldestPending if pending.iter().any(|group| group.is_paused) => blame_pause(problem, pending),
        Kind::OldestPending => list(problem, overdue(problem, pending, earlier, pending_max), pending),
        _ => {}
    }
    if let Some((label, group)) = example(problem.kind, pending, dead) {
        problem.details += &format!("; {label} is {}", latest_delivery(group));
    }
    // The text so far would blame a receiver that was never contacted.
    if problem.advice_facts().cause == Cause::Proxy {
        problem.details += &format!("; cause: {}", Cause::Proxy.describe().unwrap_or_default());
    }
}

/// The delivery that shows a problem best.
fn example<'a>(
    kind: Kind,
    pending: &'a [FailureGroup],
    dead: &'a [FailureGroup],
) -> Option<(&'a str, &'a FailureGroup)> {
    let by_age = |one: &&FailureGroup, other: &&FailureGroup| one.age_s.total_cmp(&other.age_s);
    let failing = pending.iter().filter(|group| group.cause.is_some());
    match kind {
        Kind::DeadLetters => Some(("that dead letter", dead.iter().find(|group| !group.is_replaying)?)),
        Kind::EndpointFailing | Kind::CircuitOpen => Some(("the oldest failing delivery", failing.max_by(by_age)?)),
        Kind::OldestPending => Some(("the oldest delivery", pending.iter().max_by(by_age)?)),
        _ => None,
    }
}

/// The groups of the endpoints that have a problem of these kinds, by subject.
async fn read(
    client: &impl Sql,
    problems: &[Problem],
    kinds: &[Kind],
    which: Undelivered,
) -> Result<HashMap<String, Vec<FailureGroup>>, DatabaseError> {
    let of_kinds = problems.iter().filter(|problem| kinds.contains(&problem.kind));
    let ids: BTreeSet<Uuid> = of_kinds.filter_map(|problem| problem.subject.parse().ok()).collect();
    let mut by_subject: HashMap<String, Vec<FailureGroup>> = HashMap::new();
    for group in failures::groups(client, &Vec::from_iter(ids), which).await? {
        by_subject.entry(group.endpoint_id.to_string()).or_default().push(group);
    }
    Ok(by_subject)
}

/// The problems of these kinds as the previous check stored them, by kind and subject.
async fn read_earlier(
    client: &impl Sql,
    problems: &[Problem],
    kinds: &[Kind],
) -> Result<HashMap<(Kind, String), Problem>, DatabaseError> {
    if !problems.iter().any(|problem| kinds.contains(&problem.kind)) {
        return Ok(HashMap::new());
    }
    let stored = changes::open_of_kinds(client, kinds).await?;
    Ok(stored.into_iter().map(|problem| ((problem.kind, problem.subject.clone()), problem)).collect())
}

/// A circuit keeps its cause while it closes, when no delivery is failing any longer.
fn circuit_cause(groups: &[FailureGroup], earlier: Option<&Problem>) -> Cause {
    latest_cause(groups).or(earlier.map(|problem| problem.cause).unwrap_or_default()).or(Cause::Unreachable)
}

fn dead_letters(problem: &Problem, groups: &[FailureGroup]) -> Vec<Member> {
    let of_group = |group: &FailureGroup| {
        let letters = count(group.deliveries, "dead letter", "dead letters");
        let reason = group.reason.as_deref().unwrap_or_default();
        let cause = cause(group).describe().map(|cause| format!(" with the cause {cause}")).unwrap_or_default();
        let state = format!("endpoint {} has {letters} ({reason}){cause}; the latest is", problem.name);
        Member { is_tentative: group.is_replaying, dead_at: group.tried_at, ..member(group, &state) }
    };
    groups.iter().map(of_group).collect()
}

fn failing(problem: &Problem, groups: &[FailureGroup]) -> Vec<Member> {
    let of_group = |group: &FailureGroup| {
        let failure = match cause(group) {
            Cause::Http(status) => format!("responds with HTTP {status}"),
            other => format!("fails without an HTTP response{}", in_parentheses(other)),
        };
        let state = match group.deliveries {
            1 => format!("endpoint {} {failure}; the failing delivery is", problem.name),
            many => format!("endpoint {} {failure}; the latest of {many} failing deliveries is", problem.name),
        };
        Member { is_tentative: group.failing_s < FAILING_MAX_S, ..member(group, &state) }
    };
    groups.iter().filter(|group| group.cause.is_some()).map(of_group).collect()
}

/// Repairing the receiver of a paused endpoint delivers nothing. The pause therefore replaces the cause of any earlier
/// failure, so that a page about that failure does not cover it.
fn blame_pause(problem: &mut Problem, groups: &[FailureGroup]) {
    problem.members = vec![Member::new(&problem.subject, &problem.name)];
    if groups.iter().any(|group| group.cause.is_some()) {
        problem.cause = Cause::Stopped;
    }
}

/// A delivery that waits without having failed shows a problem of the endpoint, such as a backlog, unless its
/// repository is among the `earlier` members. It has then waited behind a failure, and the repository is catching up.
fn overdue(
    problem: &Problem,
    groups: &[FailureGroup],
    earlier: Option<&Problem>,
    pending_max: Duration,
) -> Vec<Member> {
    let ids = earlier.into_iter().flat_map(|earlier| &earlier.members).map(|member| &member.id);
    let earlier_repositories: BTreeSet<&String> = ids.filter(|id| **id != problem.subject).collect();
    let overdue = groups.iter().filter(|group| group.age_s >= pending_max.as_secs_f64());
    let (of_repositories, of_endpoint): (Vec<&FailureGroup>, Vec<&FailureGroup>) =
        overdue.partition(|group| group.cause.is_some() || earlier_repositories.contains(&group.source));
    let of_group = |group: &FailureGroup| {
        let state = if group.cause.is_some() { "failing" } else { "pending" };
        let since = group.failed_at.strftime("%Y-%m-%d %H:%M UTC");
        let cause = in_parentheses(cause(group));
        member(group, &format!("endpoint {} has had a delivery {state} since {since}{cause}; it is", problem.name))
    };
    let mut members = Vec::from_iter(of_repositories.into_iter().map(of_group));
    // Events that await fan-out are in no group. Neither are earlier members that ended after the problem was read.
    let is_outside_groups = members.is_empty() && earlier_repositories.is_empty();
    if is_outside_groups || !of_endpoint.is_empty() {
        members.push(Member::new(&problem.subject, &problem.name));
    }
    members
}

/// A problem without a failing delivery is ending, and a sample can miss members that an earlier one had.
fn list(problem: &mut Problem, members: Vec<Member>, groups: &[FailureGroup]) {
    if members.is_empty() || groups.iter().any(|group| group.is_partial) {
        problem.listing = Listing::Partial;
    } else if members.iter().all(|member| member.is_tentative) {
        problem.is_tentative = true;
    }
    problem.members = members;
}

fn latest_delivery(group: &FailureGroup) -> String {
    describe(&group.event_type, &group.aggregate_name, group.payload_start.as_deref())
}

/// `state` is followed by the group's latest delivery.
fn member(group: &FailureGroup, state: &str) -> Member {
    let FailureGroup { event_type, aggregate_name, is_repository, .. } = group;
    let name = if *is_repository {
        format!("{aggregate_name:.NAME_CHARS_MAX$}")
    } else {
        format!("{EVENT_TYPE_PREFIX}{event_type}")
    };

    let later = match (is_repository, group.has_later) {
        (true, true) => "later pushes are waiting",
        (true, false) => "no later push is waiting",
        (false, true) => "later events are waiting",
        (false, false) => "no later event is waiting",
    };

    Member {
        cause: cause(group),
        failed_at: Some(group.failed_at),
        worked_at: group.worked_at,
        refs: group.ref_class.as_deref().and_then(|class| class.parse().ok()),
        failures: if group.cause.is_some() { group.deliveries.unsigned_abs() } else { 0 },
        is_cause_changing: group.is_cause_changing,
        delivery_id: group.cause.is_some().then_some(group.delivery_id),
        details: Some(format!("{state} {}; {later}", latest_delivery(group))),
        ..Member::new(&group.source, name)
    }
}

fn cause(group: &FailureGroup) -> Cause {
    group.cause.as_deref().map(Cause::parse).unwrap_or_default()
}

fn latest_cause(groups: &[FailureGroup]) -> Cause {
    groups.iter().max_by_key(|group| group.tried_at).map(cause).unwrap_or_default()
}

pub(super) fn in_parentheses(cause: Cause) -> String {
    cause.describe().map(|cause| format!(" ({cause})")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overdue_delivery_that_ends_during_a_check_is_not_a_backlog() {
        let problem = Problem::new(Kind::OldestPending, "id", "ci", "");
        let pending_max = Duration::from_mins(15);
        let earlier = Problem { members: vec![Member::new("repository", "api")], ..problem.clone() };
        assert_eq!(overdue(&problem, &[], Some(&earlier), pending_max), []);
        assert_eq!(overdue(&problem, &[], None, pending_max), [Member::new("id", "ci")]);
    }

    #[test]
    fn a_circuit_that_closes_during_a_check_keeps_its_cause() {
        let earlier = Problem { cause: Cause::Http(429), ..Problem::new(Kind::CircuitOpen, "id", "ci", "") };
        assert_eq!(circuit_cause(&[], Some(&earlier)), Cause::Http(429));
        assert_eq!(circuit_cause(&[], None), Cause::Unreachable);
    }
}
