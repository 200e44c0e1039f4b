//! Writes the message of a new page.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use jiff::Timestamp;
use surehook_core::model::alerts::Alert;
use surehook_core::model::alerts::problem::MEMBERS_MAX;
use surehook_core::model::alerts::problem::page::PageMessage;
use uuid::Uuid;

use super::failing::FailingMember;
use crate::members::EVENT_TYPE_PREFIX;

/// A list in the text takes at most this much, so that chat messages and PagerDuty's summary show the end of the text.
const NAMES_BYTES_MAX: usize = 300;

/// The member whose details the page shows: in the oldest problem, the latest failure of the most important refs.
pub(super) fn lead<'a, 'b>(group: &[&'a FailingMember<'b>]) -> Option<&'a FailingMember<'b>> {
    let certain = group.iter().copied().filter(|failing| !failing.member.is_tentative);
    certain.min_by_key(|failing| (failing.open.opened_at, Reverse((failing.member.refs, failing.failed_at()))))
}

pub(super) fn message(
    page_id: Uuid,
    number: i32,
    lead: &FailingMember<'_>,
    group: &[&FailingMember<'_>],
    now: Timestamp,
) -> PageMessage {
    let problem = &lead.open.problem;
    let members = names(group.iter().map(|failing| failing.member.name.as_str()));
    let subjects = names(group.iter().map(|failing| failing.open.problem.name.as_str()));
    let mut details = lead.member.details.as_ref().unwrap_or(&problem.details).clone();
    if let Some(cause) = lead.member.cause.describe().filter(|cause| !details.contains(cause.as_str())) {
        details += &format!("; cause: {cause}");
    }
    let text = details.clone();
    let words: HashSet<&str> =
        text.split_whitespace().map(|word| word.trim_matches([',', ';', ':', '.', '(', ')', '\'', '"'])).collect();
    let is_missing = |name: &&str| *name != problem.name && !words.contains(name.trim_start_matches(EVENT_TYPE_PREFIX));
    details += &clause("this also affects", members.iter().copied().filter(is_missing).collect());
    details += &clause("also reported for", subjects.difference(&members).copied().filter(is_missing).collect());
    let alert = Alert {
        alert_id: page_id,
        kind: problem.kind.name().into(),
        subject: problem.subject.clone(),
        name: problem.name.clone(),
        details,
        opened_at: now,
        resolved_at: None,
    };
    let listed = |names: BTreeSet<&str>| Vec::from_iter(names.into_iter().take(MEMBERS_MAX).map(str::to_owned));
    PageMessage {
        cause: lead.member.cause,
        delivery_id: lead.member.delivery_id,
        members: listed(members),
        subjects: listed(subjects),
        ..PageMessage::new(alert, number)
    }
}

fn names<'a>(all: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    all.filter(|name| !name.is_empty()).collect()
}

/// Lists as many names as fit, and counts the others.
fn clause(introduction: &str, names: Vec<&str>) -> String {
    let Some((first, others)) = names.split_first() else { return String::new() };
    let mut listed = (*first).to_owned();
    for (position, name) in others.iter().enumerate() {
        if listed.len() + name.len() > NAMES_BYTES_MAX {
            return format!("; {introduction} {listed} and {} more", others.len() - position);
        }
        listed += &format!(", {name}");
    }
    format!("; {introduction} {listed}")
}
