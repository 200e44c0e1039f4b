//! The parts that the GitHub, Gitea and GitLab formats share: their events, and the values derived from a push.

use jiff::Timestamp;
use serde_json::{Value, json};
use surehook_core::model::forges::RepositoryFacts;
use surehook_core::model::forges::reports::ReportKind;
use surehook_core::model::pushes::payload::{Commit, PushEvent};
use surehook_store::repositories::identity::{FALLBACK_ACCOUNT, RepositoryIdentity};

use super::url_encode;

/// A kind of webhook that a forge sends for a ref update.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum ForgeEvent {
    Push,
    TagPush,
    Create,
    Delete,
}

impl ForgeEvent {
    /// The name for `--event-type`. The SQL function `outbox_subscribes_to` lists these names too.
    pub(crate) fn as_str(self) -> &'static str {
        self.into()
    }

    pub(crate) fn report_kind(self) -> ReportKind {
        match self {
            Self::Push | Self::TagPush => ReportKind::Push,
            Self::Create => ReportKind::Create,
            Self::Delete => ReportKind::Delete,
        }
    }

    /// Whether an endpoint subscribes to it by default.
    pub(crate) fn is_default(self) -> bool {
        matches!(self, Self::Push | Self::TagPush)
    }
}

/// A push together with the current identity of its repository.
#[derive(Clone, Debug)]
pub struct Push {
    pub(crate) event: PushEvent,
    pub(crate) repository: RepositoryIdentity,
    pub(crate) facts: RepositoryFacts,
    pub(crate) recorded_at: Timestamp,
}

impl Push {
    /// A copy with only the newest commits, and without files.
    pub(super) fn shortened(&self, commits_max: usize) -> Self {
        let mut push = self.clone();
        let PushEvent { commits, head_commit, .. } = &mut push.event;
        commits.drain(..commits.len().saturating_sub(commits_max));
        for commit in commits.iter_mut().chain(head_commit) {
            (commit.added, commit.removed, commit.modified) = Default::default();
        }
        push
    }

    pub(super) fn full_name(&self) -> &str {
        self.repository.full_name()
    }

    pub(super) fn owner_and_name(&self) -> (&str, &str) {
        self.repository.owner_and_name()
    }

    /// The root URL of the forge, without a trailing slash.
    pub(super) fn site_url(&self) -> &str {
        let url = &self.repository.web_url;
        let origin = url.match_indices('/').nth(2).map_or(url.as_str(), |(end, _)| &url[..end]);
        url.strip_suffix(&format!("/{}", self.full_name())).unwrap_or(origin)
    }

    /// Receivers require a string, so the clone URL is the fallback.
    pub(super) fn ssh_url(&self) -> &str {
        self.repository.ssh_url.as_ref().unwrap_or(&self.repository.clone_url)
    }

    /// Receivers hide a private repository, so that is the safe assumption.
    pub(super) fn is_private(&self) -> bool {
        self.facts.is_private.unwrap_or(true)
    }

    pub(super) fn default_branch(&self) -> &str {
        self.event.repository.default_branch.as_deref().unwrap_or_default()
    }

    /// The pusher's name and email address.
    pub(super) fn pusher(&self) -> (&str, Option<&str>) {
        let pusher = self.event.pusher.as_ref().filter(|pusher| !pusher.name.is_empty());
        pusher.map_or((FALLBACK_ACCOUNT, None), |pusher| (&pusher.name, pusher.email.as_deref()))
    }

    /// The id of the pusher's account in the forge, or 0.
    pub(super) fn pusher_id(&self) -> i64 {
        self.event.pusher_id.unwrap_or_default()
    }

    /// The page that shows the changes. A new branch is compared with the commit or branch that it started from.
    pub(super) fn compare_url(&self) -> String {
        let event = &self.event;
        let web_url = &self.repository.web_url;
        let base = match event.commits.first() {
            _ if !event.created || event.tag().is_some() => Some(&event.before),
            Some(oldest) => oldest.parents.first(),
            None => event.repository.default_branch.as_ref(),
        };
        match base {
            Some(base) => format!("{web_url}/compare/{}...{}", url_encode(base), event.after),
            None => format!("{web_url}/commit/{}", event.after),
        }
    }

    /// The fields of a commit that every forge sends.
    pub(super) fn commit(&self, commit: &Commit) -> Value {
        json!({
            "id": commit.id,
            "message": commit.message,
            "timestamp": commit.timestamp.clone().unwrap_or_else(|| rfc3339(Timestamp::UNIX_EPOCH)),
            "url": format!("{}/commit/{}", self.repository.web_url, commit.id),
            "added": commit.added,
            "removed": commit.removed,
            "modified": commit.modified,
        })
    }
}

/// Formats a time in whole seconds, as the forges do.
pub(super) fn rfc3339(time: Timestamp) -> String {
    format!("{time:.0}")
}

/// Sets each of the whitespace-separated `fields`: those that receivers require and that have no meaning in surehook.
pub(super) fn fill(object: &mut Value, value: impl Into<Value>, fields: &str) {
    let value = value.into();
    for field in fields.split_whitespace() {
        object[field] = value.clone();
    }
}
