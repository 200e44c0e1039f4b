//! The problems that the watchdog knows of: the last reading of the open alerts, and those of this process. Pure.

use std::collections::BTreeMap;

use jiff::Timestamp;
use surehook_core::model::alert::Alert;
use surehook_core::model::problem::causes::{CauseKey, Causes};
use surehook_core::model::problem::{Kind, Problem};
use uuid::Uuid;

/// A kind and a subject. The watchdog's own conditions have an empty subject.
pub(super) type Key = (String, String);

#[derive(Clone, Debug)]
pub(super) struct Known {
    pub(super) kind: Kind,
    pub(super) alert: Alert,
    key: Option<CauseKey>,
    /// This process has detected it.
    pub(super) is_local: bool,
    /// Its event is in the outbox, which will deliver it and its resolution.
    pub(super) is_enqueued: bool,
}

impl Known {
    /// Applies the rules by which the outbox withholds an alert.
    pub(super) fn is_explained_by(&self, cause: &Self, causes: &Causes) -> bool {
        let is_older = (cause.alert.opened_at, cause.kind, &cause.alert.subject)
            < (self.alert.opened_at, self.kind, &self.alert.subject);
        let is_first = cause.is_enqueued || is_older;
        let is_effect = self.kind.explained_by().contains(&cause.kind)
            && causes.covers(cause.kind, &cause.alert.subject, &self.alert)
            && (is_first || !cause.kind.explained_by().contains(&self.kind));
        let is_same_outage = |key: &CauseKey| causes.is_same_outage(key, &cause.alert, &self.alert);
        let shares_page = is_first && self.key == cause.key && self.key.as_ref().is_some_and(is_same_outage);
        !self.is_enqueued && (is_effect || shares_page)
    }
}

/// Merges the stored alerts, each with whether it is enqueued, and the local problems. Omits notices and muted kinds.
pub(super) fn merge(
    stored: &[(Alert, bool)],
    local: Vec<Problem>,
    causes: &Causes,
    mute: &[String],
    now: Timestamp,
) -> BTreeMap<Key, Known> {
    let mut known = BTreeMap::new();
    for (alert, is_enqueued) in stored {
        let Some(kind) = Kind::parse(&alert.kind) else { continue };
        let problem =
            Known { kind, key: causes.key(alert), alert: alert.clone(), is_local: false, is_enqueued: *is_enqueued };
        known.insert((alert.kind.clone(), alert.subject.clone()), problem);
    }
    for Problem { kind, subject, name, details, .. } in local.into_iter().filter(|problem| !problem.is_tentative) {
        let key = (kind.name().to_owned(), subject);
        let alert = Alert { name, details, ..new_alert(&key, now) };
        let problem = Known { kind, key: causes.key(&alert), alert, is_local: true, is_enqueued: false };
        known.entry(key).or_insert(problem).is_local = true;
    }
    known.retain(|(kind, _), problem| problem.kind.severity().is_some() && !mute.contains(kind));
    known
}

/// An alert without a name and details.
pub(super) fn new_alert((kind, subject): &Key, opened_at: Timestamp) -> Alert {
    let kind = kind.clone();
    let subject = subject.clone();
    let name = String::new();
    let details = String::new();
    Alert { alert_id: Uuid::new_v4(), kind, subject, name, details, opened_at, resolved_at: None }
}
