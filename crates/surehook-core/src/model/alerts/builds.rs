//! The facts that alerts report about builds. [`super::message`] puts them into words.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::model::builds::status::{CommitStatus, StartFailure};
use crate::model::builds::{CiKind, Ending, ExpectationState};
use crate::model::outcome::missed::WebhookOutcome;

/// A build that is or was missing. It is stored and sent, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlertedBuild {
    pub event_id: Uuid,
    pub delivery_id: Uuid,
    pub endpoint_id: Uuid,
    pub endpoint: String,
    pub repository_id: Uuid,
    pub repository: String,
    #[serde(rename = "ref")]
    pub ref_name: String,
    pub commit: String,
    /// That of the commit or pull request. `None` if its event has expired.
    pub title: Option<String>,
    pub author: Option<String>,
    pub email: Option<String>,
    pub pushed_at: Timestamp,
    pub links: BuildLinks,
    pub result: BuildResult,
    /// The context of the status that `links.build` leads to.
    pub context: Option<String>,
    /// The time of that status.
    pub reported_at: Option<Timestamp>,
    /// The later commit that has that status, if it is not the build's own.
    pub later_commit: Option<String>,
    /// The likely cause and the remedy, or why it has ended, in whole sentences. It can be empty.
    pub explanation: String,
}

/// The pages about a build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BuildLinks {
    pub commit: Option<String>,
    pub pull_request: Option<String>,
    /// In the CI server.
    pub build: Option<String>,
    /// The settings of the repository's webhooks on its forge.
    pub webhooks: Option<String>,
    /// Only the sending process knows its address, so this is not stored.
    pub dashboard: Option<String>,
}

/// What has become of a build, most urgent first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BuildResult {
    #[default]
    Missing,
    /// It has started, and has no result.
    Stuck,
    Failed,
    Running,
    Passed,
    /// It has a result that is no longer known.
    Finished,
    /// An operator has dismissed it.
    Dismissed,
    /// It was dismissed, and similar updates no longer alert.
    NotBuilt,
    /// Its ref or pull request has ended, or it no longer passes the endpoint's filters.
    Unneeded,
}

/// The builds of one page or follow-up. It is stored, so names must not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PageBuilds {
    /// A stored page has those that the chat has been sent, each as it was last reported.
    pub listed: Vec<AlertedBuild>,
    /// Their number, with those that are not listed.
    pub total: u64,
    /// When a follow-up was last sent.
    pub followed_up_at: Option<Timestamp>,
    /// The number of all missing builds, as far as the chat knows it. A follow-up has it only if some were never named.
    pub counted: Option<u64>,
    /// In a resolve: the chat does not get it, because a follow-up will report its builds with their results.
    #[serde(skip)]
    pub awaits_results: bool,
    /// In a message about builds that have ended: the other refs of their repositories that lack a build.
    #[serde(skip)]
    pub still_missing: Vec<MissingRef>,
}

/// A ref or pull request with a missing build.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MissingRef {
    pub repository: String,
    #[serde(rename = "ref")]
    pub ref_name: String,
}

/// What is known about the reason for a missing build.
#[derive(Clone, Debug)]
pub struct MissDiagnosis {
    pub cause: MissCause,
    pub webhook: WebhookOutcome,
    pub ci: CiKind,
    /// The forge's name for the list from which a webhook can be sent again. `None` if the kind of forge is unknown.
    pub deliveries_page: Option<&'static str>,
    /// `None` unless the CI server is known to build such updates.
    pub precedent: Option<EarlierBuild>,
    /// The ref has a later push, which a build of this one could undo.
    pub is_outdated: bool,
    /// It is a tag, and its build could undo that of a later one with a higher version.
    pub has_higher_tag: bool,
    /// surehook can send the webhook to the CI server.
    pub has_url: bool,
    /// `--remember` applies to it.
    pub can_be_remembered: bool,
    /// Further sentences without final periods, for the long form only.
    pub notes: Vec<String>,
}

/// The most specific reason that the facts support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MissCause {
    Stuck,
    /// The build's `context` is that of the run.
    StartFailure(StartFailure),
    /// Other workflows have run since the page, but not these usual ones.
    AbsentWorkflows(Vec<String>),
    Conflict,
    /// No workflow's trigger matches the update, and path filters are not the only reason.
    Untriggered,
    /// The account of a workflow's own token has made the update.
    WorkflowToken(String),
    /// Only these contexts have reported. Each may be a CI server that surehook does not recognize.
    UnrecognizedContexts(Vec<String>),
    /// Only known bots or unrelated runs have reported, such as this one.
    Bystander(String),
    /// Only these contexts have reported, and the endpoint's glob matches none.
    UnmatchedContexts(Vec<String>),
    /// The commit was built for another ref or a pull request.
    OtherRefBuilt,
    Unreported,
}

/// A build of an update like the missing one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EarlierBuild {
    pub context: Option<String>,
    pub is_of_same_ref: bool,
}

/// The present state of a build that was missing.
#[derive(Clone, Debug)]
pub struct BuildOutcome {
    pub state: ExpectationState,
    /// The status that has decided the state.
    pub status: Option<CommitStatus>,
    /// The page of that status.
    pub link: Option<String>,
    /// Why surehook has dismissed it.
    pub ending: Option<Ending>,
    /// The endpoint has learned that similar updates need no build.
    pub is_learned: bool,
}

/// Gathers the builds of each commit that have the same result, in the order of the first of each. People read these as
/// one *item*, such as a branch with its pull request.
pub fn items(builds: &[AlertedBuild]) -> Vec<Vec<&AlertedBuild>> {
    let mut items: Vec<Vec<&AlertedBuild>> = Vec::new();
    for build in builds {
        match items.iter_mut().find(|item| item[0].is_one_item_with(build)) {
            Some(item) => item.push(build),
            None => items.push(vec![build]),
        }
    }
    items
}

impl AlertedBuild {
    /// Whether both are the build of one update at one endpoint.
    pub fn is_same(&self, other: &Self) -> bool {
        self.event_id == other.event_id && self.endpoint_id == other.endpoint_id
    }

    pub fn has_commit_of(&self, other: &Self) -> bool {
        self.commit == other.commit && self.repository == other.repository
    }

    /// See [`items`].
    pub fn is_one_item_with(&self, other: &Self) -> bool {
        self.has_commit_of(other) && self.result == other.result && self.later_commit == other.later_commit
    }

    pub fn set_status(&mut self, status: &CommitStatus, link: Option<String>) {
        self.context = Some(status.context.clone());
        self.reported_at = Some(status.created_at);
        self.later_commit = Some(status.sha.clone()).filter(|sha| *sha != self.commit);
        self.links.build = link;
    }
}

impl BuildResult {
    pub fn is_missing(self) -> bool {
        matches!(self, Self::Missing | Self::Stuck)
    }

    /// Whether no further message about the build is expected.
    pub fn is_final(self) -> bool {
        !self.is_missing() && self != Self::Running
    }
}

impl PageBuilds {
    pub fn new(listed: Vec<AlertedBuild>) -> Self {
        Self { total: listed.len() as u64, listed, ..Self::default() }
    }
}
