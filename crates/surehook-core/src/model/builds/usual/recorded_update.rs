//! What the record keeps of one update.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::text::shortened;

/// Whoever can report statuses or push chooses the names.
const NAME_BYTES_MAX: usize = 100;

/// One update that has a build of its own.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecordedUpdate {
    pub(crate) commit: String,
    pub(crate) ref_name: String,
    pub(crate) pushed_at: Timestamp,
    /// The name of each workflow that ran, by its id. Empty if only unrecognized services have reported.
    pub(crate) workflows: BTreeMap<String, String>,
    /// The ids of the workflows whose runs executed nothing.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) unexecuted: BTreeSet<String>,
    /// Like `workflows`, for the other services except known bots. `None` if release 0.10.0 has recorded it.
    pub(crate) others: Option<BTreeMap<String, String>>,
    /// Every workflow that it starts should have reported. A failure, for example, keeps later stages from starting.
    pub(crate) is_conclusive: bool,
    pub(crate) is_documentation: bool,
    pub(crate) is_from_fork: bool,
    /// The top-level directories that it changes, if they are known.
    pub(crate) directories: Option<BTreeSet<String>>,
}

impl RecordedUpdate {
    pub fn has_several_workflows(&self) -> bool {
        self.workflows.len() > 1
    }

    pub(super) fn is_by_ci(&self) -> bool {
        !self.workflows.is_empty()
    }
}

/// The part of an id or a name that is recorded.
pub(crate) fn recorded_name(name: &str) -> String {
    shortened(name, NAME_BYTES_MAX).0.to_owned()
}
