//! The four independent records of a run: client results and refs, events, deliveries, and arrivals with their builds.

use std::collections::{BTreeMap, HashMap, HashSet};

/// The null object id.
pub const ZEROS: &str = "0000000000000000000000000000000000000000";

/// The input of the audit.
#[derive(Clone, Debug, Default)]
pub struct Records {
    /// Clients and disk, by the name of the repository.
    pub repositories: BTreeMap<String, Repository>,
    /// Events, in the sender's order.
    pub recorded: Vec<RecordedEvent>,
    /// The sender's deliveries.
    pub deliveries: Vec<Delivery>,
    /// Accepted webhooks, in order of arrival.
    pub arrivals: Vec<Arrival>,
    /// Build results, in order of completion.
    pub builds: Vec<Built>,
    /// Replayed events, which are exempt from the order check.
    pub replayed: HashSet<String>,
    /// Deliveries that the gateway acknowledged and dropped on purpose.
    pub dropped: HashSet<String>,
}

/// A ref and a value that it got, or was to get.
pub type Step = (String, String);

/// A repository's history according to its clients and its files.
#[derive(Clone, Debug, Default)]
pub struct Repository {
    /// Requested updates, with their counts.
    pub attempted: HashMap<Step, usize>,
    /// Updates that git reported as accepted.
    pub accepted: Vec<Step>,
    /// Updates that git reported as rejected.
    pub refused: Vec<Step>,
    /// The refs on disk.
    pub refs: BTreeMap<String, String>,
    /// The values of each ref since its log begins, oldest first; the first is what the ref was before.
    pub paths: BTreeMap<String, Vec<String>>,
}

/// An event.
#[derive(Clone, Debug)]
pub struct RecordedEvent {
    /// Its id.
    pub event_id: String,
    /// The name of the repository.
    pub repository: String,
    /// The ref.
    pub name: String,
    /// The old value.
    pub before: String,
    /// The new value.
    pub after: String,
    /// Its number in the repository.
    pub sequence: i64,
    /// The epoch of that number.
    pub epoch: String,
    /// SHA-256 of its bytes, hex.
    pub body_hash: String,
}

/// A delivery as the sender sees it.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The `X-Webhook-Id`.
    pub delivery_id: String,
    /// The event.
    pub event_id: String,
    /// Its status.
    pub status: Status,
}

/// The status of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The sender believes that it arrived.
    Published,
    /// The sender still tries.
    Pending,
    /// The sender has given it up.
    Dead,
}

/// A row of the receiver's table.
#[derive(Clone, Debug)]
pub struct Arrival {
    /// `X-Webhook-Id`.
    pub webhook_id: String,
    /// The event that the body names.
    pub event_id: String,
    /// The repository that the body names.
    pub repository: String,
    /// SHA-256 of the body, hex.
    pub body_hash: String,
    /// Whether the receiver says that the build has ended.
    pub is_finished: bool,
}

/// The result of one build attempt.
#[derive(Clone, Debug)]
pub struct Built {
    /// The webhook that started it.
    pub webhook_id: String,
    /// Whether the commit was there to be built.
    pub found_commit: bool,
}
