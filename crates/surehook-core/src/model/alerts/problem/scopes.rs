//! What the subjects of problems have in common: a host or a volume. Pure.

use std::collections::HashMap;

use uuid::Uuid;

use super::{Cause, Kind, subject_id};

/// What a repository, watch, storage, endpoint or forge connection depends on.
#[derive(Clone, Debug, Default)]
pub struct Dependencies {
    pub storage_id: Option<Uuid>,
    /// A watch has its own id here.
    pub watch_id: Option<Uuid>,
    /// The host and port that it polls or delivers to.
    pub host: Option<String>,
}

/// The dependencies of the subjects of problems, by their ids.
#[derive(Clone, Debug, Default)]
pub struct Scopes(pub HashMap<Uuid, Dependencies>);

/// Whether a failure of webhooks may lie with surehook's own proxy or resolver, and would then reach every host.
pub fn is_outbound_fault(kind: Kind, cause: Cause) -> bool {
    matches!(cause, Cause::Dns | Cause::Proxy)
        && matches!(kind, Kind::CircuitOpen | Kind::DeadLetters | Kind::EndpointFailing | Kind::OldestPending)
}

impl Scopes {
    /// The host or volume whose fault would cause this problem in other subjects too, or else the subject itself.
    pub fn scope(&self, kind: Kind, subject: &str) -> String {
        let shared = self.of(subject).and_then(|found| match kind {
            Kind::BuildMissing
            | Kind::CircuitOpen
            | Kind::ClientCertificateExpiring
            | Kind::DeadLetters
            | Kind::EndpointFailing
            | Kind::EndpointGone
            | Kind::ForgeRejected
            | Kind::ForgeUnreachable
            | Kind::HooksRejected
            | Kind::OldestPending
            | Kind::RemoteRefsMissing
            | Kind::RemoteRejected
            | Kind::RemoteUnreachable
            | Kind::WorkflowStopped => found.host.clone(),
            Kind::StorageUnavailable => found.storage_id.map(String::from),
            _ => found.watch_id.or(found.storage_id).map(String::from),
        });
        shared.unwrap_or_else(|| subject.to_owned())
    }

    /// Whether the subject is a watch or a repository.
    fn is_part_of_storage(&self, subject: &str) -> bool {
        self.of(subject).and_then(|found| found.storage_id).is_some_and(|id| Some(id) != subject_id(subject))
    }

    /// Whether the subject of a problem of this kind depends on `other`, the subject of an installation-wide problem.
    pub fn depends_on(&self, kind: Kind, subject: &str, other: &str) -> bool {
        // The database, the outbox and a machine have no id, and everything may depend on them.
        let Some(other_id) = subject_id(other) else { return true };
        // The subject of a failing self-check is already the storage, if the step depends on one.
        if other == subject || kind == Kind::SelfCheckFailing {
            return other == subject;
        }
        match self.of(subject).filter(|found| found.storage_id.is_some()) {
            Some(found) => [found.storage_id, found.watch_id].contains(&Some(other_id)),
            // A process depends on its storage, but on no watch or repository.
            None => !self.is_part_of_storage(other),
        }
    }

    fn of(&self, subject: &str) -> Option<&Dependencies> {
        self.0.get(&subject_id(subject)?)
    }
}
