//! The native push payload as types. They write it, read it back for filters and formats, and generate its JSON Schema.
//!
//! Stored payloads of every release must still parse, so a new field has to be optional.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The event type of a ref update.
pub const EVENT_TYPE: &str = "RepositoryPushed";
/// The entry of `incomplete` that says nothing about commits or files.
pub(crate) const OPTIONS_SHORTENED: &str = "push_options are shortened";
const OBJECT_ID: &str = "^([0-9a-f]{40}|[0-9a-f]{64})$";

/// One update of one ref. Later versions may add fields.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(title = "RepositoryPushed")]
pub(crate) struct PushEvent {
    /// The type of the event.
    #[schemars(extend("const" = EVENT_TYPE))]
    pub(crate) event_type: String,
    /// Identifies the event. It is the same for every endpoint.
    pub(crate) event_id: Uuid,
    /// The number of the event in its repository.
    #[schemars(range(min = 1))]
    pub(crate) sequence: i64,
    /// Sequence numbers are comparable only within one epoch.
    pub(crate) sequence_epoch: Uuid,
    pub(crate) repository: Repository,
    /// The full name of the ref. Bytes that are not UTF-8 become U+FFFD.
    #[serde(rename = "ref")]
    pub(crate) name: String,
    /// The exact name, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ref_base64: Option<String>,
    /// The old value; zeros if the ref was created.
    #[schemars(pattern(OBJECT_ID))]
    pub(crate) before: String,
    /// The new value; zeros if the ref was deleted. For an annotated tag, the tag object.
    #[schemars(pattern(OBJECT_ID))]
    pub(crate) after: String,
    /// The ref did not exist before.
    pub(crate) created: bool,
    /// The ref no longer exists.
    pub(crate) deleted: bool,
    /// The update was not a fast-forward.
    pub(crate) forced: bool,
    /// Updates between `before` and `after` may be missing, because the reflog did not record them.
    pub(crate) reconstructed: bool,
    /// Describes anything that could not be read or included.
    pub(crate) incomplete: Vec<String>,
    /// The number of commits that the update added.
    pub(crate) total_commits: u64,
    /// `commits` has fewer than `total_commits` entries.
    pub(crate) commits_truncated: bool,
    /// The newest commits, oldest first. Empty for tags and deletions.
    pub(crate) commits: Vec<Commit>,
    /// The commit that `after` resolves to, if any.
    pub(crate) head_commit: Option<Commit>,
    /// Who pushed, if known.
    pub(crate) pusher: Option<Person>,
    /// The values given to `git push -o`.
    pub(crate) push_options: Vec<String>,
}

/// The repository. Events recorded by earlier versions have no URLs.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Repository {
    /// Identifies the repository, also across renames.
    pub(crate) id: Uuid,
    /// Its name, such as `team/app`.
    pub(crate) name: String,
    /// The branch that HEAD names.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) default_branch: Option<String>,
    /// Its home page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) web_url: Option<String>,
    /// The URL to clone it from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) clone_url: Option<String>,
    /// Its SSH address, if one is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ssh_url: Option<String>,
}

/// A commit, with the paths that differ from its first parent.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Commit {
    #[schemars(pattern(OBJECT_ID))]
    pub(crate) id: String,
    #[schemars(pattern(OBJECT_ID))]
    pub(crate) tree_id: String,
    /// The first 100 parents.
    #[schemars(inner(pattern(OBJECT_ID)))]
    pub(crate) parents: Vec<String>,
    pub(crate) message: String,
    /// The message was shortened.
    pub(crate) message_truncated: bool,
    /// The committer date; null if it is invalid.
    #[schemars(extend("format" = "date-time"))]
    pub(crate) timestamp: Option<String>,
    pub(crate) author: Person,
    pub(crate) committer: Person,
    pub(crate) added: Vec<String>,
    pub(crate) removed: Vec<String>,
    pub(crate) modified: Vec<String>,
    /// More files changed than are listed.
    pub(crate) files_truncated: bool,
}

/// An author, committer or pusher.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Person {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) email: Option<String>,
}

impl PushEvent {
    pub(crate) fn branch(&self) -> Option<&str> {
        self.name.strip_prefix("refs/heads/")
    }

    pub(crate) fn tag(&self) -> Option<&str> {
        self.name.strip_prefix("refs/tags/")
    }

    /// The name of the branch or tag, or the full name of any other ref.
    pub(crate) fn short_name(&self) -> &str {
        self.branch().or(self.tag()).unwrap_or(&self.name)
    }

    /// `branch` or `tag`; `None` for any other ref.
    pub(crate) fn ref_type(&self) -> Option<&'static str> {
        self.branch().map(|_| "branch").or(self.tag().map(|_| "tag"))
    }

    /// Whether every commit of the update is listed with all its files.
    pub(crate) fn lists_all_files(&self) -> bool {
        !self.commits_truncated
            && self.incomplete.iter().all(|reason| reason == OPTIONS_SHORTENED)
            && !self.commits.iter().chain(&self.head_commit).any(|commit| commit.files_truncated)
    }
}

impl Commit {
    /// The first line of the message.
    pub(crate) fn title(&self) -> &str {
        self.message.lines().next().unwrap_or_default()
    }
}

/// The JSON Schema of the payload.
pub(crate) fn schema() -> schemars::Schema {
    // The formats that schemars gives to integers are not standard, and strict validators reject them.
    schemars::generate::SchemaSettings::draft2020_12()
        .for_serialize()
        .with_transform(schemars::transform::RestrictFormats::default())
        .into_generator()
        .into_root_schema_for::<PushEvent>()
}
