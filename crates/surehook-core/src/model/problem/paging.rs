//! Decides which changes of alerts are sent. Pure.
//!
//! - An alert that another one explains waits until a minute after that one has resolved, which lets a backlog drain.
//!   Of two alerts that explain each other, the older is sent.
//! - Of the alerts with one cause, the oldest is the page. The others wait, and the page resolves after the last.
//! - An alert that resolves while it waits is muted.
//! - A pager keeps one incident per subject, so a late resolve would close a newer alert. For the same reason, an alert
//!   that was resolved and reopened before it was sent is muted.

use std::collections::{BTreeSet, HashMap};

use uuid::Uuid;

use super::Kind;
use super::causes::{CauseKey, Causes};
use crate::model::alert::Alert;

/// Further subjects of a page are only counted.
const NAMED_MAX: usize = 20;

/// The last state of an alert that was enqueued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SentState {
    Unsent,
    Open,
    Resolved,
    Muted,
}

/// An alert that is open, has an unsent change, or has resolved within the last minute.
#[derive(Clone, Debug)]
pub struct RecentAlert {
    pub alert: Alert,
    pub sent: SentState,
    /// It is open, or has resolved within the last minute.
    pub is_current: bool,
    /// It has resolved, and a newer alert has the same kind and subject.
    pub is_superseded: bool,
}

/// The new state of an alert.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageChange {
    pub alert_id: Uuid,
    pub sent: SentState,
    /// Follows the details in the message, and names the other subjects of the page.
    pub note: String,
}

/// The changes to make now. `recent` is ordered oldest first.
pub fn plan(recent: &[RecentAlert], causes: &Causes, mute: &[String]) -> Vec<PageChange> {
    let keys = Vec::from_iter(recent.iter().map(|one| causes.key(&one.alert)));
    let explaining = explaining(recent, &keys, causes, mute);
    let mut pages: HashMap<&CauseKey, Vec<usize>> = HashMap::new();
    for (index, one) in recent.iter().enumerate() {
        if let Some(key) = keys[index].as_ref().filter(|_| one.sent == SentState::Open && !one.is_superseded) {
            pages.entry(key).or_default().push(index);
        }
    }
    let mut changes = Vec::new();
    let mut members: HashMap<usize, Vec<&Alert>> = HashMap::new();
    for (index, one) in recent.iter().enumerate().filter(|(_, one)| one.sent == SentState::Unsent) {
        let alert = &one.alert;
        let key = keys[index].as_ref();
        let is_same = |page: &usize| key.is_some_and(|key| causes.is_same_outage(key, &recent[*page].alert, alert));
        let page = key.and_then(|key| pages.get(key)).and_then(|pages| pages.iter().copied().find(is_same));
        if let Some(page) = page {
            members.entry(page).or_default().push(alert);
        }
        if page.is_some() || is_explained(alert, &explaining, causes) {
            changes.extend(alert.resolved_at.map(|_| (index, SentState::Muted)));
        } else if one.is_superseded || mute.contains(&alert.kind) {
            changes.push((index, SentState::Muted));
        } else {
            changes.push((index, SentState::Open));
            if let Some(key) = key {
                pages.entry(key).or_default().push(index);
            }
        }
    }
    let members_of = |page: usize| members.get(&page).into_iter().flatten();
    for (index, one) in recent.iter().enumerate().filter(|(_, one)| one.sent == SentState::Open) {
        if one.alert.resolved_at.is_some() && members_of(index).all(|member| member.resolved_at.is_some()) {
            changes.push((index, SentState::Resolved));
        }
    }
    let describe = |(index, sent): (usize, SentState)| {
        let alert = &recent[index].alert;
        let mut names = BTreeSet::new();
        if let (SentState::Open, Some(key)) = (sent, &keys[index]) {
            names.extend(members_of(index).map(|member| member.name.as_str()));
            names.extend(causes.failing_beside(key, alert));
        }
        PageChange { alert_id: alert.alert_id, sent, note: note(&names) }
    };
    changes.into_iter().map(describe).collect()
}

/// The alerts that somebody has learned of or is about to, by kind.
fn explaining<'a>(
    recent: &'a [RecentAlert],
    keys: &[Option<CauseKey>],
    causes: &Causes,
    mute: &[String],
) -> HashMap<&'a str, Vec<&'a RecentAlert>> {
    let with_keys = || recent.iter().zip(keys);
    let pages =
        Vec::from_iter(with_keys().filter(|(one, _)| matches!(one.sent, SentState::Open | SentState::Resolved)));
    let mut by_kind: HashMap<&str, Vec<&RecentAlert>> = HashMap::new();
    for (one, key) in with_keys().filter(|(one, _)| one.is_current) {
        let is_known = match one.sent {
            SentState::Open | SentState::Resolved => true,
            SentState::Unsent => !mute.contains(&one.alert.kind),
            // It was part of a page.
            SentState::Muted => pages.iter().any(|(page, page_key)| {
                *page_key == key && key.as_ref().is_some_and(|key| causes.is_same_outage(key, &page.alert, &one.alert))
            }),
        };
        if is_known {
            by_kind.entry(one.alert.kind.as_str()).or_default().push(one);
        }
    }
    by_kind
}

fn is_explained(alert: &Alert, explaining: &HashMap<&str, Vec<&RecentAlert>>, causes: &Causes) -> bool {
    let Some(kind) = Kind::parse(&alert.kind) else { return false };
    kind.explained_by().iter().any(|cause_kind| {
        let is_mutual = cause_kind.explained_by().contains(&kind);
        explaining.get(cause_kind.name()).into_iter().flatten().any(|cause| {
            let is_older = (cause.alert.opened_at, &cause.alert.kind) < (alert.opened_at, &alert.kind);
            causes.covers(*cause_kind, &cause.alert.subject, alert)
                && (cause.sent != SentState::Unsent || !is_mutual || is_older)
        })
    })
}

fn note(names: &BTreeSet<&str>) -> String {
    if names.is_empty() {
        return String::new();
    }
    let listed = Vec::from_iter(names.iter().copied().take(NAMED_MAX)).join(", ");
    match names.len().saturating_sub(NAMED_MAX) {
        0 => format!("; this also affects {listed}"),
        more => format!("; this also affects {listed} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::SentState::{Muted, Open, Resolved, Unsent};
    use super::*;
    use crate::model::problem::causes::Dependencies;

    const SUBJECTS: [&str; 9] =
        ["storage", "watch", "watched", "hosted", "sibling", "ci", "ci-idle", "ci-busy", "elsewhere"];

    fn id(name: &str) -> Uuid {
        Uuid::from_u128(SUBJECTS.iter().position(|other| *other == name).unwrap() as u128)
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn causes() -> Causes {
        let dependencies = |name: &str| Dependencies {
            name: name.into(),
            storage_id: SUBJECTS[..5].contains(&name).then(|| id("storage")),
            watch_id: name.starts_with("watch").then(|| id("watch")),
            host: Some(if name.starts_with("ci") { "ci" } else { name }.into()),
            worked_at: (name == "ci-busy").then(|| at(50)),
            failing_as: None,
        };
        Causes(SUBJECTS.into_iter().map(|name| (id(name), dependencies(name))).collect())
    }

    fn open(kind: Kind, name: &str, opened_s: i64, sent: SentState) -> RecentAlert {
        let alert = Alert {
            alert_id: id(name),
            kind: kind.name().into(),
            subject: id(name).to_string(),
            name: name.into(),
            details: format!("{name}: /srv/{name}.git is broken"),
            opened_at: at(opened_s),
            resolved_at: None,
        };
        RecentAlert { alert, sent, is_current: true, is_superseded: false }
    }

    fn resolved(mut one: RecentAlert) -> RecentAlert {
        one.alert.resolved_at = Some(at(9000));
        one
    }

    fn changes(recent: &[RecentAlert]) -> Vec<(&'static str, SentState)> {
        let name = |change: &PageChange| SUBJECTS.into_iter().find(|name| id(name) == change.alert_id).unwrap();
        plan(recent, &causes(), &[]).iter().map(|change| (name(change), change.sent)).collect()
    }

    #[test]
    fn an_alert_pages_unless_its_own_cause_has() {
        use Kind::{CaptureFailing, CircuitOpen, EndpointGone, PollsOverdue, RepositoryHeld, StorageUnavailable};
        for (first_kind, first, kind, name, opened_s, is_sent) in [
            (StorageUnavailable, "watch", CaptureFailing, "watched", 100, false),
            (StorageUnavailable, "watch", CaptureFailing, "hosted", 100, true),
            (StorageUnavailable, "watch", PollsOverdue, "elsewhere", 100, true),
            (StorageUnavailable, "storage", CaptureFailing, "hosted", 100, false),
            (StorageUnavailable, "storage", Kind::SelfCheckFailing, "storage", 100, false),
            (StorageUnavailable, "storage", Kind::SelfCheckFailing, "elsewhere", 100, true),
            (RepositoryHeld, "hosted", RepositoryHeld, "sibling", 1, false),
            (RepositoryHeld, "hosted", RepositoryHeld, "sibling", 100, true),
            (RepositoryHeld, "hosted", RepositoryHeld, "watched", 1, true),
            (CircuitOpen, "ci", CircuitOpen, "ci-idle", 100, false),
            (CircuitOpen, "ci", CircuitOpen, "ci-idle", 4000, true),
            (CircuitOpen, "ci", CircuitOpen, "ci-busy", 100, true),
            (CircuitOpen, "ci", CircuitOpen, "elsewhere", 1, true),
            (CircuitOpen, "ci", EndpointGone, "ci-idle", 1, true),
        ] {
            let found = changes(&[open(first_kind, first, 0, Open), open(kind, name, opened_s, Unsent)]);
            assert_eq!(found, Vec::from_iter(is_sent.then_some((name, Open))), "{first} {kind:?} {name} {opened_s}");
        }
    }

    #[test]
    fn a_page_names_its_subjects_and_resolves_after_the_last() {
        let page = |sent| open(Kind::CircuitOpen, "ci", 0, sent);
        let member = open(Kind::CircuitOpen, "ci-idle", 1, Unsent);
        let expected = PageChange { alert_id: id("ci"), sent: Open, note: "; this also affects ci-idle".into() };
        assert_eq!(plan(&[page(Unsent), member.clone()], &causes(), &[]), [expected]);
        assert_eq!(changes(&[resolved(page(Open)), member.clone()]), []);
        let superseded = RecentAlert { is_superseded: true, ..resolved(page(Open)) };
        assert_eq!(changes(&[superseded, member.clone()]), [("ci-idle", Open), ("ci", Resolved)]);
        assert_eq!(changes(&[resolved(page(Open)), resolved(member)]), [("ci-idle", Muted), ("ci", Resolved)]);
    }
}
