//! Decides whether an endpoint expects a build of a push or pull request, and on which commits a status counts.
//!
//! An endpoint's filter describes what its CI server skips. A webhook is withheld only if no CI server could need it, so
//! some that are sent need no build. Unknown facts never excuse one.

#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};
use surehook_outbox::model::option_value::Choice;

use super::ending::Ending;
use super::update::{SkipRequest, Update, changed_paths};
use crate::model::endpoints::filter::{Pattern, PushFilter, RefFilter, has_skip_marker};
use crate::model::pushes::payload::{Commit, PushEvent};

/// The settings of an endpoint that decide which builds it expects of one repository.
#[derive(Clone, Debug)]
pub struct BuildRules {
    /// Whether the endpoint's scopes include the repository.
    pub is_in_scope: bool,
    pub filter: PushFilter,
    pub pull_requests: ExpectedPullRequests,
}

/// The values of `--expect-pull-requests`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Display, EnumString, IntoStaticStr, VariantNames,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ExpectedPullRequests {
    All,
    NoForks,
    None,
}

impl Choice for ExpectedPullRequests {
    const STRICTEST: Self = Self::All;
}

impl ExpectedPullRequests {
    /// Pushes are always included.
    pub fn includes(self, update: &Update) -> bool {
        !update.target.is_pull_request() || self.includes_pull_request(update.is_from_fork)
    }

    pub(crate) fn includes_pull_request(self, is_from_fork: bool) -> bool {
        match self {
            Self::All => true,
            Self::NoForks => !is_from_fork,
            Self::None => false,
        }
    }
}

/// A change that was delivered to an endpoint.
#[derive(Clone, Copy, Debug)]
pub enum DeliveredChange<'a> {
    Push(&'a PushEvent),
    /// A push in the forge's own body, which lists only these commits.
    ListedPush(&'a PushEvent, &'a [String]),
    PullRequest(&'a PullRequestFacts),
    /// A push to this ref, whose event was not read or has expired.
    PushTo(&'a str),
    /// Only the scopes apply.
    Unknown,
}

/// What is known about one head of a pull request.
#[derive(Clone, Debug, Default)]
pub struct PullRequestFacts {
    pub is_from_fork: bool,
    /// The branch that it is to be merged into.
    pub base_branch: Option<String>,
    /// Whether its title or its head commit is known to have a skip marker.
    pub has_skip_marker: bool,
    /// The files that differ between the merge base and the head.
    pub paths: Option<Vec<String>>,
}

/// What an endpoint expects of its CI server for one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Demand {
    /// A status on the head, or else on `earlier_commit`: the last commit that passes the filter, if the head does not.
    Build {
        earlier_commit: Option<String>,
    },
    NoBuild(Ending),
}

impl Demand {
    pub fn earlier_commit(&self) -> Option<&str> {
        match self {
            Self::Build { earlier_commit } => earlier_commit.as_deref(),
            Self::NoBuild(_) => None,
        }
    }
}

impl BuildRules {
    pub fn demand(&self, change: DeliveredChange<'_>) -> Demand {
        let checked = match change {
            _ if !self.is_in_scope => Err(Ending::OutOfScope),
            DeliveredChange::Push(push) => self.check_push(push, None),
            DeliveredChange::ListedPush(push, listed) => self.check_push(push, Some(listed)),
            DeliveredChange::PullRequest(pull) => self.check_pull_request(pull).map(|()| None),
            DeliveredChange::PushTo(name) if self.filter.refs.check(name).is_err() => Err(Ending::Filtered),
            DeliveredChange::PushTo(_) | DeliveredChange::Unknown => Ok(None),
        };
        match checked {
            Ok(earlier_commit) => Demand::Build { earlier_commit },
            Err(ending) => Demand::NoBuild(ending),
        }
    }

    /// Returns the last commit that passes the filter, unless that is the head.
    fn check_push(&self, push: &PushEvent, listed: Option<&[String]>) -> Result<Option<String>, Ending> {
        let filter = &self.filter;
        if filter.skip_ci && SkipRequest::of(push) == SkipRequest::Whole {
            return Err(Ending::SkipRequested);
        }
        // The filter may have changed since the delivery.
        if filter.refs.check(&push.name).is_err() || filter.check_changes(push).is_err() {
            return Err(Ending::Filtered);
        }
        let is_head = |commit: &Commit| push.head_commit.as_ref().is_some_and(|head| head.id == commit.id);
        // A forge lists no commits for some pushes that bring new ones, such as those of GitHub's merge queue.
        let listed = listed.filter(|listed| !listed.is_empty());
        let is_sent = |commit: &&Commit| listed.is_none_or(|listed| listed.contains(&commit.id));
        let sent = Vec::from_iter(push.commits.iter().filter(is_sent));
        let are_all_known = push.lists_all_files() || listed.is_some_and(|listed| listed.len() == sent.len());
        match sent.into_iter().rev().find(|commit| self.passes_alone(commit)) {
            Some(commit) if is_head(commit) => Ok(None),
            Some(commit) => Ok(Some(commit.id.clone())),
            // A tag lists no commits.
            None if push.commits.is_empty() || !are_all_known => Ok(None),
            // Such as an amended documentation commit, which is sent because the push was forced.
            None => Err(Ending::Filtered),
        }
    }

    /// Whether a CI server that filters each commit of a push builds this one.
    fn passes_alone(&self, commit: &Commit) -> bool {
        let filter = &self.filter;
        if filter.skip_ci && has_skip_marker(&commit.message) {
            return false;
        }
        commit.files_truncated || filter.selects_change(&Vec::from_iter(changed_paths(commit)))
    }

    /// The filters for tags and deletions have no meaning for a pull request.
    fn check_pull_request(&self, pull: &PullRequestFacts) -> Result<(), Ending> {
        let filter = &self.filter;
        if !self.pull_requests.includes_pull_request(pull.is_from_fork) {
            return Err(Ending::Excluded);
        }
        if filter.skip_ci && pull.has_skip_marker {
            return Err(Ending::SkipRequested);
        }
        let passes_base = pull.base_branch.as_ref().is_none_or(|branch| accepts_base(&filter.refs, branch));
        let passes_paths = pull.paths.as_ref().is_none_or(|paths| filter.selects_change(&Vec::from_iter(paths)));
        if passes_base && passes_paths { Ok(()) } else { Err(Ending::Filtered) }
    }
}

/// CI servers apply a branch filter to the target of a pull request. Patterns for other refs say nothing about that.
fn accepts_base(filter: &RefFilter, branch: &str) -> bool {
    let name = format!("refs/heads/{branch}");
    let is_for_branches = |pattern: &&Pattern| pattern.glob().starts_with("refs/heads") || pattern.covers(&name);
    let refs = filter.refs.iter().filter(is_for_branches).cloned().collect();
    RefFilter { branches: filter.branches.clone(), tags: Vec::new(), refs }.check(&name).is_ok()
}
