//! The record of an in-flight push.

use std::collections::HashMap;

use gix::ObjectId;
use uuid::Uuid;

/// The details of a push that cannot be recovered from the refs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotedPush {
    /// Identifies the push.
    pub push_id: Uuid,
    /// The pusher's name.
    pub pusher: Option<String>,
    /// `git push -o …`, in order, as bytes.
    pub push_options: Vec<Vec<u8>>,
    /// The requested value of each ref; zeros for a deletion.
    pub updates: HashMap<Vec<u8>, ObjectId>,
}
