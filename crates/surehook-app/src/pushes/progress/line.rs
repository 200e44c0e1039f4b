//! Describes how far a push has come at one endpoint. Pure.

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use surehook_capture::routing::explain::Absence;
use surehook_core::model::builds::status::{CommitStatus, StatusState};
use surehook_core::model::builds::{BuildState, Ending, Lack, Rule};
use surehook_core::model::pushes::result::{ProgressResult, PushResult};
use surehook_core::model::state::{StateWord, UNCONFIRMED};
use surehook_outbox::store::operate::DeliveryStatus;
use surehook_store::pushes::audience::EndpointMatch;
use utoipa::ToSchema;
use uuid::Uuid;

use crate::builds::BuildView;
use crate::deployments::{DeploymentProgress, DeploymentStage};
use crate::diagnosis::brief::Brief;
use crate::diagnosis::cause::{Cause, CauseKind};
use crate::diagnosis::sql::states::{Explanation, LaneStatus};
use crate::diagnosis::waiting::WaitKind;
use crate::wording::{count, status_line, when};

/// If no endpoint expects a build, a status has this long after the delivery to appear.
pub const STATUS_WAIT: SignedDuration = SignedDuration::from_mins(5);
/// The most workflows or stages that a line names.
const NAMES_MAX: usize = 3;
/// The detail of a skipped delivery. JSON gives it the state of a dead letter, so only this text separates the two.
const SKIPPED: &str = "skipped by an operator";
/// The detail of a withheld delivery without a build. It shares its state with a cancelled one.
const LEFT_TO_FORGE: &str = "webhook left to the forge";
/// Replaces that for people. JSON has the text above, by which clients recognize the state.
const WITHHELD: &str = "webhook withheld";

/// The state of a push at one endpoint.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EndpointProgress {
    pub endpoint_id: Uuid,
    /// The endpoint's name.
    pub endpoint: String,
    pub state: ProgressState,
    /// The reason for the state, for people.
    pub detail: String,
    /// The delivery that decides the state.
    pub delivery_id: Option<Uuid>,
    /// The HTTP status of the failure that holds back the delivery.
    pub status_code: Option<i32>,
    /// The build's page, as the CI reported it. Always an HTTP or HTTPS URL.
    pub target_url: Option<String>,
    /// The state is `waiting`, and the CI server is working on builds that were delivered earlier.
    pub is_queued: bool,
    /// The state is `delivered` or `not_sent`. No build has reported, and surehook cannot tell whether one is needed.
    /// Or its statuses are green, but it lacks a job that ran, or a workflow that is due.
    /// With the state `running`, the build still waits for an approval or another service after its deadline.
    pub is_unconfirmed: bool,
    /// While the state is `waiting` or `running`, the earlier builds of the endpoint's host that have no result.
    pub builds_ahead: usize,
    /// For a missing build, sentences about the CI server's response and the likely causes.
    pub notes: Vec<String>,
    /// The build started after `if-missing` had sent its webhook.
    pub is_rescued: bool,
    /// The build is or was missing.
    pub was_missed: bool,
    /// The state is `failed`, because the CI server cancelled the build of this commit.
    pub is_cancelled: bool,
    /// A later commit that contains this one, and was built instead. Without `is_cancelled`, the state is that of a later build.
    pub covered_by: Option<String>,
    /// The state is `superseded`, because the pull request was closed without a build. Its commit has passed on a branch.
    pub has_passed_on_branch: bool,
    /// Set at an endpoint that sends `latest` or `if-passed`. Only its build then counts for the push's result.
    pub deployment: Option<DeploymentProgress>,
    /// One clause about the build, for a list.
    #[serde(skip)]
    build_reason: Option<String>,
    #[serde(skip)]
    pub(super) build: Option<BuildState>,
    #[serde(skip)]
    pub(super) expects_build: bool,
    /// The receiver has accepted the webhook.
    #[serde(skip)]
    is_accepted: bool,
    /// It did so within [`STATUS_WAIT`], and there is no build.
    #[serde(skip)]
    pub(super) awaits_status: bool,
    #[serde(skip)]
    remedy: Option<Remedy>,
    /// The rule that has decided the build.
    #[serde(skip)]
    pub(crate) rule: Option<Rule>,
}

/// What an operator can do if surehook is wrong about a build that has not passed.
#[derive(Clone, Debug)]
enum Remedy {
    AcceptAbsence,
    AcceptContext(String),
    NameContext(String),
    ExpectBuilds,
}

/// A stage between a push and the result of its build.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, ToSchema, strum::Display, strum::IntoStaticStr,
)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ProgressState {
    /// The endpoint's settings exclude the push.
    Filtered,
    /// The endpoint was added or changed after the push, or was removed, or withheld a webhook that needs no build.
    NotSent,
    Queued,
    Paused,
    /// An earlier delivery or a transaction holds it back.
    Blocked,
    Retrying,
    /// It is a dead letter, or an operator skipped it.
    Undelivered,
    /// No build has reported, and none is required to.
    Delivered,
    /// It was delivered or withheld, and a build is required to report.
    Waiting,
    Running,
    Passed,
    Failed,
    /// It has no result. A later push that does not contain its commit has one, or its ref or pull request has ended.
    Superseded,
    /// It was delivered or withheld, but the build did not report in time.
    Missing,
}

impl StateWord for EndpointProgress {
    fn word(&self) -> &'static str {
        if let Some(deployment) = &self.deployment {
            return deployment.state.into();
        }
        match self.state {
            _ if self.is_unconfirmed => UNCONFIRMED,
            _ if self.is_cancelled => "cancelled",
            _ if self.covered_by.is_some() => "covered",
            _ if self.has_passed_on_branch => "no build",
            ProgressState::Undelivered if self.detail == SKIPPED => DeliveryStatus::Skipped.word(),
            ProgressState::Undelivered => DeliveryStatus::Failed.word(),
            ProgressState::NotSent if self.is_withheld() => "withheld",
            ProgressState::NotSent if self.delivery_id.is_some() => DeliveryStatus::Cancelled.word(),
            ProgressState::NotSent => "not sent",
            ProgressState::Waiting if self.is_queued => ProgressState::Queued.into(),
            state => state.into(),
        }
    }
}

impl EndpointProgress {
    /// Whether the state says nothing good or bad about this commit itself.
    pub fn is_inconclusive(&self) -> bool {
        if let Some(deployment) = &self.deployment {
            return matches!(deployment.state, DeploymentStage::Superseded | DeploymentStage::Unneeded);
        }
        self.is_unconfirmed || self.is_cancelled || self.covered_by.is_some() || self.has_passed_on_branch
    }

    /// The state that its [word](StateWord::word) stands for.
    pub fn shown_state(&self) -> ProgressState {
        match self.deployment.as_ref().map(|deployment| deployment.state) {
            None | Some(DeploymentStage::Superseded | DeploymentStage::Unneeded) => self.state,
            Some(DeploymentStage::Waiting) => ProgressState::Waiting,
            Some(DeploymentStage::Held | DeploymentStage::Failed) => ProgressState::Failed,
            Some(DeploymentStage::Sent) => ProgressState::Passed,
        }
    }

    pub(crate) fn result(&self) -> ProgressResult {
        use ProgressState as State;
        if let Some(build) = self.build {
            return build.wait_result();
        }
        match self.state {
            // A script that the build runs would otherwise wait for itself.
            _ if self.deployment.is_some() => ProgressResult::NotSent,
            State::Filtered | State::NotSent | State::Delivered => ProgressResult::NotSent,
            State::Passed => ProgressResult::Success,
            State::Undelivered | State::Failed | State::Superseded | State::Missing => ProgressResult::Failure,
            State::Queued | State::Paused | State::Blocked | State::Retrying | State::Waiting | State::Running => {
                ProgressResult::Pending
            }
        }
    }

    /// The result of its webhook alone.
    pub(super) fn delivery_result(&self) -> ProgressResult {
        use ProgressState as State;
        match self.state {
            _ if self.deployment.is_some() => ProgressResult::NotSent,
            State::Queued | State::Paused | State::Blocked | State::Retrying => ProgressResult::Pending,
            State::Undelivered => ProgressResult::Failure,
            _ if self.is_accepted => ProgressResult::Success,
            _ => ProgressResult::NotSent,
        }
    }

    /// Says why the commit has not passed at this endpoint, and what to do if that is wrong.
    pub(super) fn explanation(&self, repository: &str) -> String {
        let endpoint = &self.endpoint;
        let advice = match (&self.remedy, self.delivery_id) {
            (Some(Remedy::AcceptAbsence), _) => format!(
                " If that is intended, run: surehook build dismiss --endpoint {endpoint} --stopped --repo {repository}"
            ),
            (Some(Remedy::AcceptContext(context)), Some(id)) => {
                format!(" If \"{context}\" is your CI, run: surehook build dismiss {id} --remember")
            }
            (Some(Remedy::AcceptContext(context) | Remedy::NameContext(context)), _) => {
                format!(" If \"{context}\" is your CI, name it in the endpoint's --expect-status.")
            }
            (Some(Remedy::ExpectBuilds), _) => {
                format!(" If {endpoint} is your CI, run: surehook endpoint set {endpoint} --expect-status '*'")
            }
            (None, _) if self.state == ProgressState::Delivered && !self.expects_build => {
                " To wait only for the webhooks, use --wait=delivery.".to_owned()
            }
            (None, _) => String::new(),
        };
        let description = if self.deployment.is_some() { self.reason() } else { self.description() };
        format!("At {endpoint}: {}.{advice}", description.trim_end_matches('.'))
    }

    /// Names the status that has reported in place of a build.
    pub(super) fn add_ignored_context(&mut self, build: &BuildView) {
        let Some(context) = build.ignored_context.clone() else { return };
        self.detail += &format!("; \"{context}\" proves no build");
        self.remedy =
            Some(if build.can_accept_context { Remedy::AcceptContext(context) } else { Remedy::NameContext(context) });
    }

    /// Says why green statuses are no pass here. `judge` is an endpoint that expects builds, and has no delivery.
    pub(super) fn add_absent_judge(&mut self, judge: &str) {
        let webhook = self.detail.split("; ").next().unwrap_or_default();
        self.detail = format!("{webhook}; only {judge} can confirm a build, and it has no webhook for this change");
        self.remedy = Some(Remedy::ExpectBuilds);
        self.awaits_status = false;
    }

    /// Makes it the line of an endpoint that deploys. Call it before a build is added, and [`Self::lead_with_deployment`] after.
    pub(super) fn add_deployment(&mut self, mut deployment: DeploymentProgress) {
        if deployment.detail.is_empty() {
            deployment.detail = self.description().replace("; no build status reported", "");
        }
        self.deployment = Some(deployment);
    }

    /// Replaces what the detail says about the webhook.
    pub(super) fn lead_with_deployment(&mut self) {
        let Some(DeploymentProgress { state, detail, .. }) = &self.deployment else { return };
        self.detail = match self.build_reason.as_ref().filter(|_| *state == DeploymentStage::Held) {
            Some(reason) if !reason.contains(detail) => format!("{detail}; {reason}"),
            _ => detail.clone(),
        };
    }

    /// The detail as people are shown it.
    pub fn description(&self) -> String {
        match self.detail.strip_prefix(LEFT_TO_FORGE) {
            Some(rest) => format!("{WITHHELD}{rest}"),
            None => self.detail.clone(),
        }
    }

    /// The main clause of the description.
    pub(super) fn reason(&self) -> String {
        let first_clause = || self.description().split("; ").next().unwrap_or_default().to_owned();
        self.build_reason.clone().unwrap_or_else(first_clause)
    }

    /// Whether [`Self::add_build`] applies.
    pub(super) fn can_have_build(&self) -> bool {
        self.state == ProgressState::Delivered || self.is_withheld() || self.deployment.is_some()
    }

    /// Whether its ref or pull request ended before a result.
    pub(super) fn has_ended(&self) -> bool {
        matches!(self.build, Some(BuildState::Ended(_)))
    }

    pub(super) fn is_withheld(&self) -> bool {
        self.state == ProgressState::NotSent && self.detail.starts_with(LEFT_TO_FORGE)
    }

    pub(super) fn is_delivered(&self) -> bool {
        use ProgressState::{Delivered, Failed, Missing, Passed, Running, Superseded, Waiting};
        self.is_unconfirmed
            || matches!(self.state, Delivered | Waiting | Running | Passed | Failed | Superseded | Missing)
    }

    pub(super) fn without_delivery(EndpointMatch { endpoint_id, name, .. }: EndpointMatch, absence: Absence) -> Self {
        let (state, detail) = match absence {
            Absence::Filtered(reason) => (ProgressState::Filtered, reason),
            Absence::Waiting(reason) => (ProgressState::Queued, reason),
            Absence::Missed(reason) => (ProgressState::NotSent, reason),
        };
        Self::new(endpoint_id, name, state, detail)
    }

    fn new(endpoint_id: Uuid, endpoint: String, state: ProgressState, detail: String) -> Self {
        Self {
            endpoint_id,
            endpoint,
            state,
            detail,
            delivery_id: None,
            status_code: None,
            target_url: None,
            is_queued: false,
            is_unconfirmed: false,
            builds_ahead: 0,
            notes: Vec::new(),
            is_rescued: false,
            was_missed: false,
            is_cancelled: false,
            covered_by: None,
            has_passed_on_branch: false,
            deployment: None,
            build_reason: None,
            build: None,
            expects_build: false,
            is_accepted: false,
            awaits_status: false,
            remedy: None,
            rule: None,
        }
    }

    pub(super) fn of_delivery(Brief { facts, cause, waiting, .. }: &Brief) -> Self {
        let delivery = &facts.delivery;
        let cause = cause.as_ref();
        let (state, detail) = match delivery.status {
            DeliveryStatus::Pending => pending(facts, cause, *waiting),
            DeliveryStatus::Published => {
                let at = when(delivery.published_at.unwrap_or(facts.as_of), facts.as_of);
                (ProgressState::Delivered, format!("webhook accepted {at}; no build status reported"))
            }
            DeliveryStatus::Failed => {
                let attempts = count(delivery.attempts, "attempt", "attempts");
                (ProgressState::Undelivered, format!("{}; gave up after {attempts}", failure(cause)))
            }
            DeliveryStatus::Skipped if facts.delivery.is_withheld() => (ProgressState::NotSent, LEFT_TO_FORGE.into()),
            DeliveryStatus::Skipped => (ProgressState::Undelivered, SKIPPED.into()),
            DeliveryStatus::Cancelled => (ProgressState::NotSent, "the endpoint was removed".into()),
        };
        let is_accepted = delivery.status == DeliveryStatus::Published;
        let is_recent = delivery.published_at.is_some_and(|at| facts.as_of.duration_since(at) < STATUS_WAIT);
        Self {
            delivery_id: Some(delivery.delivery_id),
            status_code: cause.and_then(|cause| cause.status_code),
            is_accepted,
            awaits_status: is_accepted && is_recent,
            ..Self::new(delivery.endpoint_id, delivery.endpoint_name.clone(), state, detail)
        }
    }

    /// Continues the line of a delivered or withheld webhook with its build.
    pub(super) fn add_build(&mut self, build: &BuildView, now: Timestamp) {
        let webhook = if self.is_withheld() { LEFT_TO_FORGE } else { "webhook delivered" };
        let deadline = build.due_at.map(|at| format!("; deadline {}", when(at, now))).unwrap_or_default();
        let mut reason = build_reason(build, self.is_withheld());
        (self.state, self.detail) = match build.state {
            BuildState::Passed => (ProgressState::Passed, reason.clone()),
            BuildState::Failed => (ProgressState::Failed, reason.clone()),
            BuildState::Superseded | BuildState::Ended(_) => {
                (ProgressState::Superseded, format!("no result; {reason}"))
            }
            BuildState::Excused(Ending::AwaitsApproval | Ending::AwaitsOtherService) => {
                (ProgressState::Running, reason.clone())
            }
            BuildState::Incomplete | BuildState::Skipped => (self.state, format!("{webhook}; {reason}")),
            BuildState::Excused(_) => (self.state, format!("{webhook}; no build; {reason}")),
            BuildState::Running if build.status.is_some() && build.builds_ahead > 0 => {
                let ahead = count(build.builds_ahead, "earlier build has", "earlier builds have");
                (ProgressState::Running, format!("{reason}; {ahead} no result yet{deadline}"))
            }
            BuildState::Running if build.status.is_some() => (ProgressState::Running, format!("{reason}{deadline}")),
            BuildState::Missing | BuildState::BuiltInFork => (ProgressState::Missing, reason.clone()),
            BuildState::Dismissed => (ProgressState::Missing, format!("{reason}; dismissed by an operator")),
            BuildState::Expected | BuildState::Running => {
                (ProgressState::Waiting, format!("{webhook}; {reason}{deadline}"))
            }
        };
        self.is_cancelled = build.state == BuildState::Failed
            && !build.is_later_commit
            && build.status.as_ref().is_some_and(CommitStatus::is_cancelled);
        if let Some(later) = &build.covered_by {
            reason = format!("included in the later commit {:.7}, which {}", later.sha, predicate(later));
            if self.is_cancelled {
                self.detail += &format!("; {reason}");
            }
            self.covered_by = Some(later.sha.clone());
        }
        if let Some(context) = &build.passed_on_branch {
            reason = format!("the commit passed {context} on a branch, and {reason}");
            self.detail.clone_from(&reason);
            self.has_passed_on_branch = true;
        }
        if let Some(other) = &build.assumed_for {
            self.detail += &format!("; the commit's statuses name no ref, and are assumed to be those of {other}");
        }
        if build.state == BuildState::Incomplete && matches!(build.lack, Some(Lack::Workflows(_) | Lack::LaterJobs(_)))
        {
            self.remedy = Some(Remedy::AcceptAbsence);
        }
        self.add_ignored_context(build);
        self.expects_build = build.expected_context.is_some();
        self.awaits_status = false;
        self.is_rescued = build.is_rescued;
        self.is_unconfirmed = build.state.result() == PushResult::Unconfirmed;
        self.is_queued = build.is_queued;
        self.builds_ahead = build.builds_ahead;
        self.build = Some(build.state);
        self.rule = build.rule;
        self.build_reason = Some(reason);
        self.was_missed = build.was_missed;
        self.target_url.clone_from(&build.link);
    }
}

/// One clause that explains the state of a build.
fn build_reason(build: &BuildView, is_withheld: bool) -> String {
    let no_build = match build.expected_context.as_deref() {
        None | Some("*") => "no build".to_owned(),
        Some(glob) => format!("no build matching {glob}"),
    };
    let reported = |status: &CommitStatus| {
        let mut text = status.context.clone();
        if build.is_later_commit {
            text += &format!(" on the later commit {:.7} {}", status.sha, predicate(status));
        }
        if let Some(description) = status.description.as_deref().filter(|text| !text.is_empty()) {
            text += &format!(": {description}");
        }
        text
    };
    if let Some(lack) = build.lack.as_ref().filter(|_| !matches!(build.state, BuildState::Ended(_))) {
        let later = build.status.as_ref().filter(|_| build.is_later_commit);
        let place = later.map(|status| format!(" on the later commit {:.7}", status.sha)).unwrap_or_default();
        return match lack {
            Lack::Job => format!("no job of the CI has reported{place}"),
            Lack::Execution => format!("the CI has skipped every job{place}"),
            Lack::Follower(name) => format!("\"{name}\" has failed{place}"),
            Lack::Workflows(names) | Lack::Stages(names) | Lack::LaterJobs(names) => {
                format!("no status from {}{place}", quoted(names))
            }
        };
    }
    match (build.state, &build.status) {
        (
            BuildState::Passed | BuildState::Failed | BuildState::Running | BuildState::Excused(Ending::AwaitsApproval),
            Some(status),
        ) => reported(status),
        (BuildState::Excused(ending @ Ending::AwaitsOtherService), Some(status)) => {
            format!("{} is pending: {}", status.context, ending.describe())
        }
        (BuildState::Superseded, Some(status)) => format!("the CI built {:.7}, which replaced this commit", status.sha),
        (BuildState::Excused(ending) | BuildState::Ended(ending), _) => ending.describe().to_owned(),
        (BuildState::BuiltInFork, _) => Ending::BuiltInFork.describe().to_owned(),
        (BuildState::Missing | BuildState::Dismissed, Some(status)) => {
            format!("the build started, but reported no result in time ({})", reported(status))
        }
        (BuildState::Missing | BuildState::Dismissed, None) if is_withheld => {
            format!("the CI reported {no_build} in time")
        }
        (BuildState::Missing | BuildState::Dismissed, None) => {
            format!("the CI accepted the webhook, but reported {no_build} in time")
        }
        _ if build.is_queued => {
            format!("behind {} in the CI", count(build.builds_ahead, "earlier build", "earlier builds"))
        }
        _ => format!("{no_build} yet"),
    }
}

fn quoted(names: &[String]) -> String {
    let listed = Vec::from_iter(names.iter().take(NAMES_MAX).map(|name| format!("\"{name}\""))).join(", ");
    match names.len().saturating_sub(NAMES_MAX) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// Completes a sentence about the commit or context that has this status.
fn predicate(status: &CommitStatus) -> &'static str {
    match status.state {
        StatusState::Pending => "has no result yet",
        StatusState::Success => "passed",
        _ if status.is_cancelled() => "was cancelled",
        StatusState::Failure | StatusState::Error => "failed",
    }
}

fn pending(facts: &Explanation, cause: Option<&Cause>, kind: Option<WaitKind>) -> (ProgressState, String) {
    use ProgressState::{Blocked, NotSent, Paused, Queued, Retrying};
    let next = match (kind, &facts.lane) {
        (Some(WaitKind::NoWorker), _) => "no worker is running".into(),
        (_, LaneStatus::BackingOff { until }) => format!("next attempt {}", when(*until, facts.as_of)),
        (_, LaneStatus::Leased { .. }) => "sending now".into(),
        (_, LaneStatus::Parked) => "waiting for a capture after the restore".into(),
        _ => "next attempt is due".to_owned(),
    };
    let failure = failure(cause);
    let ahead = count(facts.ahead, "earlier delivery", "earlier deliveries");
    match (kind, cause, facts.ahead) {
        (Some(WaitKind::EndpointPaused), None, _) => (Paused, "sent when an operator resumes the endpoint".into()),
        (Some(WaitKind::EndpointPaused), ..) => {
            (Paused, format!("{failure}; sent when an operator resumes the endpoint"))
        }
        (Some(WaitKind::EndpointRemoved), ..) => (NotSent, "the endpoint was removed".into()),
        (Some(WaitKind::OpenTransaction), ..) => (Blocked, "an open database transaction has locked the queue".into()),
        (Some(WaitKind::BlockedByDeadLetter), ..) => {
            (Blocked, format!("{failure} on an earlier delivery, which an operator must retry or skip"))
        }
        (_, Some(_), 0) => {
            (Retrying, format!("{failure} after {}; {next}", count(facts.head_attempts, "attempt", "attempts")))
        }
        (_, Some(_), _) => (Blocked, format!("{failure}, behind {ahead}; {next}")),
        (_, None, 0) => (Queued, next),
        (_, None, _) => (Queued, format!("behind {ahead}; {next}")),
    }
}

/// The class of a failure. Its error can name the receiver's address.
fn failure(cause: Option<&Cause>) -> String {
    let Some(cause) = cause else { return "failure".into() };
    let without_response = match cause.kind {
        CauseKind::Unreachable => "connection failure",
        CauseKind::Dns => "DNS failure",
        CauseKind::Certificate => "untrusted TLS certificate",
        CauseKind::PrivateAddress => "private address not allowed",
        CauseKind::Timeout => "timeout",
        CauseKind::NotSent => "request not sent",
        _ => "no HTTP response",
    };
    cause.status_code.map_or_else(|| without_response.into(), status_line)
}
