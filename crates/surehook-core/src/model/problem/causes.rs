//! Relates alerts to each other: which one explains another, and which have one cause and share a page. Pure.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::Kind;
use crate::model::alert::Alert;

/// A host's failure reaches each subject at its next poll or push. One that fails later than this pages again.
const HOST_WINDOW: SignedDuration = SignedDuration::from_hours(1);
/// One scan finds all repositories of a volume.
const VOLUME_WINDOW: SignedDuration = SignedDuration::from_secs(30);

/// What a repository, watch, storage, endpoint or forge connection depends on.
#[derive(Clone, Debug, Default)]
pub struct Dependencies {
    pub name: String,
    pub storage_id: Option<Uuid>,
    /// A watch has its own id here.
    pub watch_id: Option<Uuid>,
    /// The host and port that it polls or delivers to.
    pub host: Option<String>,
    /// The latest successful poll, listing or delivery.
    pub worked_at: Option<Timestamp>,
    /// The kind of alert that its current failure leads to, if the failure lasts.
    pub failing_as: Option<Kind>,
}

/// The dependencies of the subjects of alerts, by their ids.
#[derive(Clone, Debug, Default)]
pub struct Causes(pub HashMap<Uuid, Dependencies>);

/// Alerts have one cause only if all of this is equal.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CauseKey {
    kind: Kind,
    scope: CauseScope,
    symptom: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum CauseScope {
    Host(String),
    Volume(Uuid),
}

/// The id with which a subject begins.
pub fn subject_id(subject: &str) -> Option<Uuid> {
    subject.get(..36)?.parse().ok()
}

impl Causes {
    /// Whether a cause of this kind and subject reaches the subject of `effect`.
    pub fn covers(&self, kind: Kind, cause_subject: &str, effect: &Alert) -> bool {
        let subject = effect.subject.as_str();
        if cause_subject == subject || !kind.covers_other_subjects() {
            return cause_subject == subject;
        }
        // The database, the outbox and a machine have no id, and everything may depend on them.
        let Some(cause_id) = subject_id(cause_subject) else { return true };
        // The subject of a failing self-check is already the storage, if the step depends on one.
        if effect.kind == Kind::SelfCheckFailing.name() {
            return false;
        }
        match self.of(subject).filter(|found| found.storage_id.is_some()) {
            Some(found) => [found.storage_id, found.watch_id].contains(&Some(cause_id)),
            // A process depends on its storage, but on no watch.
            None => !self.is_watch(cause_subject),
        }
    }

    pub fn is_watch(&self, subject: &str) -> bool {
        self.of(subject).is_some_and(|found| found.watch_id == subject_id(subject))
    }

    /// `None` for an alert that always has its own page.
    pub fn key(&self, alert: &Alert) -> Option<CauseKey> {
        let kind = Kind::parse(&alert.kind)?;
        let found = self.of(&alert.subject)?;
        let host = || found.host.clone().map(CauseScope::Host);
        let (scope, symptom) = match kind {
            Kind::CircuitOpen | Kind::RemoteUnreachable | Kind::ForgeUnreachable => (host()?, String::new()),
            Kind::EndpointFailing | Kind::DeadLetters | Kind::OldestPending | Kind::EndpointGone => {
                (host()?, http_status(&alert.details))
            }
            Kind::RemoteRejected | Kind::ForgeRejected => (host()?, general_words(alert)),
            Kind::RepositoryUnavailable | Kind::RepositoryHeld | Kind::CaptureFailing | Kind::PushesFailing => {
                (CauseScope::Volume(found.watch_id.or(found.storage_id)?), general_words(alert))
            }
            Kind::StorageUnavailable => (CauseScope::Volume(found.storage_id?), general_words(alert)),
            _ => return None,
        };
        Some(CauseKey { kind, scope, symptom })
    }

    /// Whether `alert` belongs to the same outage as `page`, given that both have this key.
    pub fn is_same_outage(&self, key: &CauseKey, page: &Alert, alert: &Alert) -> bool {
        let distance = alert.opened_at.duration_since(page.opened_at).abs();
        let is_near = match key.scope {
            CauseScope::Volume(_) => distance <= VOLUME_WINDOW,
            CauseScope::Host(_) => {
                // A subject that still worked during the outage has a fault of its own.
                let worked_at = self.of(&alert.subject).and_then(|found| found.worked_at);
                distance <= HOST_WINDOW && !worked_at.is_some_and(|at| page.opened_at < at && at < alert.opened_at)
            }
        };
        is_near && page.subject != alert.subject
    }

    /// The names of the other subjects that fail in the same way on this host, whether or not their alerts have opened.
    pub fn failing_beside(&self, key: &CauseKey, page: &Alert) -> Vec<&str> {
        let CauseScope::Host(host) = &key.scope else { return Vec::new() };
        let others = self.0.iter().filter(|(id, _)| Some(**id) != subject_id(&page.subject)).map(|(_, found)| found);
        let failing = others.filter(|found| found.failing_as == Some(key.kind) && found.host.as_ref() == Some(host));
        failing.map(|found| found.name.as_str()).collect()
    }

    fn of(&self, subject: &str) -> Option<&Dependencies> {
        self.0.get(&subject_id(subject)?)
    }
}

fn http_status(details: &str) -> String {
    details.split_once("HTTP ").and_then(|(_, rest)| rest.get(..3)).unwrap_or_default().to_owned()
}

/// The details without the name, paths and numbers, which differ between the subjects of one cause.
fn general_words(alert: &Alert) -> String {
    let is_specific = |word: &&str| {
        word.trim_matches(|letter: char| letter.is_ascii_punctuation()) == alert.name
            || word.contains(|letter: char| letter == '/' || letter.is_ascii_digit())
    };
    Vec::from_iter(alert.details.split_whitespace().filter(|word| !is_specific(word))).join(" ")
}
