//! The other refs and pull requests that have had an update's commit.

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::update::{BuildTarget, Update};

/// Pushes that are further apart are distinguished only by the times of their builds.
pub const PUSHED_TOGETHER_WITHIN: SignedDuration = SignedDuration::from_mins(10);

/// A record that a repository had a commit.
#[derive(Clone, Debug)]
pub struct Sighting {
    pub event_id: Uuid,
    pub at: Timestamp,
    pub kind: SightingKind,
    /// The endpoints that expect a build of that event.
    pub expected_by: Vec<Uuid>,
}

/// How a commit was seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SightingKind {
    /// A push set this ref to it.
    Pushed { ref_name: String },
    /// It was the head of a pull request. `branch` is the source, unless that is in a fork.
    PullRequest { branch: Option<String> },
    /// It was inside a push, or on a branch that predates surehook.
    Present,
}

/// One of several pushes of a commit to different refs.
#[derive(Clone, Debug)]
pub struct SharedPush {
    pub update: Update,
    /// The endpoints that expect a build of this very commit for it.
    pub expected_by: Vec<Uuid>,
    /// When its ref next moved or was deleted.
    pub replaced_at: Option<Timestamp>,
    /// The contexts of the ref's recent builds whose commits had no built tag, in lowercase.
    pub usual_contexts: Vec<String>,
    /// The contexts that each of the ref's recent builds had, unless it failed.
    pub constant_contexts: Vec<String>,
    /// The contexts of the ref's precedents, in lowercase. Empty if one of its recent pushes has passed.
    pub precedent_contexts: Vec<String>,
    /// The endpoints that have recently built the ref at a commit which no other ref had.
    pub built_alone_by: Vec<Uuid>,
}

impl Sighting {
    pub(crate) fn pushed_ref(&self) -> Option<&str> {
        match &self.kind {
            SightingKind::Pushed { ref_name } => Some(ref_name),
            SightingKind::PullRequest { .. } | SightingKind::Present => None,
        }
    }

    pub(crate) fn is_tag(&self) -> bool {
        matches!(&self.kind, SightingKind::Pushed { ref_name } if ref_name.starts_with("refs/tags/"))
    }
}

pub(crate) fn are_pushed_together(one: &BuildTarget, other: &BuildTarget) -> bool {
    let gap = one.pushed_at.duration_since(other.pushed_at).abs();
    gap <= PUSHED_TOGETHER_WITHIN && !one.is_pull_request() && !other.is_pull_request()
}
