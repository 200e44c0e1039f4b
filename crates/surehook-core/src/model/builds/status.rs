//! Commit statuses, as CI servers report them.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};
use utoipa::ToSchema;

/// The description of a pending status whose forge says that a person must approve the build.
pub const AWAITS_APPROVAL: &str = "waiting for approval";

/// The state that a CI server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Display, EnumString, IntoStaticStr, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StatusState {
    Pending,
    Success,
    Failure,
    Error,
}

/// One report about a commit. Its text contains no control characters.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct CommitStatus {
    pub status_id: i64,
    pub sha: String,
    pub state: StatusState,
    /// Names the build.
    pub context: String,
    pub description: Option<String>,
    /// The page of the build, as reported. It can have any scheme.
    pub target_url: Option<String>,
    /// The name of the token that reported it.
    pub creator: String,
    pub created_at: Timestamp,
}

impl CommitStatus {
    /// A plain status can say so only in its description, as Woodpecker's does.
    pub fn awaits_approval(&self) -> bool {
        let names_approval = |text: &String| text.to_ascii_lowercase().contains("approval");
        self.state == StatusState::Pending && self.description.as_ref().is_some_and(names_approval)
    }

    /// The target URL, if it is safe to link to.
    pub fn link(&self) -> Option<&str> {
        let is_web = |scheme: &str| scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https");
        self.target_url.as_deref().filter(|url| url.split_once("://").is_some_and(|(scheme, _)| is_web(scheme)))
    }
}

/// What a forge says about the build behind a status. The default is a plain status, which has only its context.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusOrigin {
    /// Separates independent checks with the same name, such as those of two apps or workflows.
    pub source: String,
    /// The check suite or pipeline. Several can run the same check, in parallel or one after another.
    pub suite_id: Option<i64>,
    /// The check run or job. Within a suite, the highest applies.
    pub run_id: Option<i64>,
    /// The branch or tag that was built, without `refs/heads/` or `refs/tags/`.
    pub branch: Option<String>,
    pub trigger: Option<Trigger>,
    pub started_at: Option<Timestamp>,
    /// The job did not run. Its state is a success.
    pub is_skipped: bool,
}

/// What started a build. It is stored, so names must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumString, IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Trigger {
    /// A push to a branch or a tag.
    Push,
    Branch,
    Tag,
    PullRequest,
    Manual,
    /// A schedule, a comment, or another event that says nothing about the commit's push.
    Unrelated,
    /// A push or pull request whose whole pipeline the forge has skipped.
    Skipped,
}

impl Trigger {
    /// The trigger in a context such as Woodpecker's `ci/woodpecker/pr/test`, Buildbot's `buildbot/pull_request/test`,
    /// or Gitea Actions' `CI / test (push)`.
    pub fn named_in(context: &str) -> Option<Self> {
        if let Some((_, event)) = context.strip_suffix(')').and_then(|start| start.rsplit_once(" (")) {
            return if event == "push" { Some(Self::Push) } else { Self::of_word(event) };
        }
        // In a shorter context, such as `docker/push`, the word is the name of a job.
        let [_, second, third, ..] = Vec::from_iter(context.split('/'))[..] else { return None };
        Self::of_word(second).or(Self::of_word(third))
    }

    fn of_word(word: &str) -> Option<Self> {
        match word {
            "push" | "branch" => Some(Self::Branch),
            "tag" => Some(Self::Tag),
            "pr" | "pr-head" | "pr-merge" => Some(Self::PullRequest),
            "manual" | "deployment" | "workflow_dispatch" => Some(Self::Manual),
            "cron" | "schedule" => Some(Self::Unrelated),
            _ => word.starts_with("pull_request").then_some(Self::PullRequest),
        }
    }
}

/// Of the newest statuses of several contexts, the one that decides the result: a failure, else a pending one, else the newest.
pub fn decisive<'a>(latest: impl IntoIterator<Item = &'a CommitStatus>) -> Option<&'a CommitStatus> {
    latest.into_iter().max_by_key(|status| {
        let weight = match status.state {
            StatusState::Success => 0,
            StatusState::Pending => 1,
            StatusState::Failure | StatusState::Error => 2,
        };
        (weight, status.status_id)
    })
}
