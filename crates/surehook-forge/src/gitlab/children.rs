//! Makes child pipelines part of the pipeline that started them.
//!
//! GitLab lists neither a child pipeline nor its jobs for their commit. Unless the trigger job has a `strategy`, it
//! succeeds as soon as the child exists, and so does the parent, even if the child then runs the tests and fails.

use serde_json::Value;
use surehook_core::model::builds::status::{AWAITS_START, Caveat, StatusState};
use surehook_core::model::forges::{ForgeError, ForgeStatus, JobStart};

use super::Gitlab;
use super::pipelines::{self, Pipeline};
use crate::api::if_visible;
use crate::{Client, Dialect as _, EXAMINED_RUNS_MAX, line, text};

/// Starts the source of a child's job, which keeps it apart from the jobs of the same name in other pipelines.
pub(super) const SOURCE_PREFIX: &str = "child ";

/// Reads the children of one commit's pipelines.
pub(super) struct ChildReader<'a> {
    client: &'a Client,
    project_id: i64,
    /// The pipelines whose trigger jobs it has requested.
    examined: usize,
    /// It has left out jobs or pipelines.
    pub(super) is_partial: bool,
}

/// A trigger job, and the child pipeline that it has started.
#[derive(Clone, Debug, PartialEq)]
struct Child {
    /// That of the trigger job in the topmost pipeline.
    trigger_id: i64,
    /// The names of the trigger jobs that lead to it.
    path: String,
    may_fail: bool,
    pipeline: Pipeline,
}

impl<'a> ChildReader<'a> {
    pub(super) fn new(client: &'a Client, project_id: i64) -> Self {
        Self { client, project_id, examined: 0, is_partial: false }
    }

    /// Adds the jobs of a pipeline's descendants to `statuses`. The pipeline and its trigger jobs get the worst state
    /// among them. It costs one request, and two for each descendant.
    pub(super) async fn add(
        &mut self,
        parent: &mut ForgeStatus,
        statuses: &mut Vec<ForgeStatus>,
    ) -> Result<(), ForgeError> {
        if !self.may_examine() {
            return Ok(());
        }
        let mut unread = self.children_of(parent.id).await?;

        while let Some(child) = unread.pop() {
            if !child.may_fail {
                inherit(parent, &child.pipeline);
                let is_trigger =
                    |job: &&mut ForgeStatus| job.id == child.trigger_id && job.origin.suite_id == Some(parent.id);
                if let Some(trigger) = statuses.iter_mut().find(is_trigger) {
                    inherit(trigger, &child.pipeline);
                }
            }
            if !self.may_examine() {
                continue;
            }

            statuses.extend(self.jobs_of(&child, parent).await?);
            for nested in self.children_of(child.pipeline.status.id).await? {
                let path = format!("{}/{}", child.path, nested.path);
                let may_fail = child.may_fail || nested.may_fail;
                unread.push(Child { trigger_id: child.trigger_id, path, may_fail, ..nested });
            }
        }
        Ok(())
    }

    /// Counts one more pipeline, unless the limit is reached.
    fn may_examine(&mut self) -> bool {
        self.examined += 1;
        self.is_partial |= self.examined > EXAMINED_RUNS_MAX;
        self.examined <= EXAMINED_RUNS_MAX
    }

    /// The list omits a trigger job that was retried, and with it the child of that attempt.
    async fn children_of(&mut self, pipeline_id: i64) -> Result<Vec<Child>, ForgeError> {
        let route = format!("/projects/{}/pipelines/{pipeline_id}/bridges", self.project_id);
        let request = self.client.api.newest(&route, Gitlab.paging(), None, child, |child| child.trigger_id);
        let Some(found) = if_visible(request.await)? else { return Ok(Vec::new()) };
        self.is_partial |= found.is_partial;
        Ok(found.items)
    }

    async fn jobs_of(&mut self, child: &Child, parent: &ForgeStatus) -> Result<Vec<ForgeStatus>, ForgeError> {
        let route = format!("/projects/{}/pipelines/{}/jobs", self.project_id, child.pipeline.status.id);
        let request = self.client.api.newest(&route, Gitlab.paging(), None, job, |job| job.id);
        let Some(mut jobs) = if_visible(request.await)? else { return Ok(Vec::new()) };
        self.is_partial |= jobs.is_partial;

        for job in &mut jobs.items {
            job.origin.source = format!("{SOURCE_PREFIX}{} {}", child.path, job.origin.source);
            job.origin.suite_id = Some(parent.id);
            job.origin.parent_run_id = Some(parent.id);
            job.origin.trigger = parent.origin.trigger;
            job.origin.start_failure = None;
            if child.may_fail && job.start != JobStart::Started {
                job.start = JobStart::Optional;
            }
            match job.state {
                StatusState::Pending if child.pipeline.is_idle() => job.description = Some(AWAITS_START.into()),
                StatusState::Failure | StatusState::Error if child.may_fail => {
                    job.state = StatusState::Success;
                    job.description = Some("did not succeed, which its trigger job allows".into());
                    job.origin.caveat = Some(Caveat::AllowedFailure);
                }
                _ => {}
            }
        }
        Ok(jobs.items)
    }
}

/// Gives a pipeline or a trigger job the state of a child, if that is worse.
fn inherit(status: &mut ForgeStatus, child: &Pipeline) {
    let weight = |state| match state {
        StatusState::Success => 0,
        StatusState::Pending => 1,
        StatusState::Error => 2,
        StatusState::Failure => 3,
    };
    // As in a blocked parent, the jobs that ran decide.
    let state = if child.is_blocked { StatusState::Success } else { child.status.state };
    let becomes_blocked = child.is_blocked && status.state == StatusState::Success;
    if becomes_blocked || weight(state) > weight(status.state) {
        status.state = state;
        status.description.clone_from(&child.status.description);
        status.target_url.clone_from(&child.status.target_url);
    }
    status.reported_at = status.reported_at.max(child.status.reported_at);
}

/// `None` unless the trigger job has started a child. A pipeline in another project builds another commit.
fn child(fields: &Value) -> Option<Child> {
    let downstream = Some(&fields["downstream_pipeline"]).filter(|pipeline| pipeline["source"] == "parent_pipeline")?;
    Some(Child {
        trigger_id: fields["id"].as_i64()?,
        path: line(&fields["name"])?,
        may_fail: fields["allow_failure"] == true,
        pipeline: pipelines::parse(downstream)?,
    })
}

/// A job has the fields of a status, apart from its link and its user.
fn job(fields: &Value) -> Option<ForgeStatus> {
    let status = Gitlab.status(fields)?;
    Some(ForgeStatus { target_url: line(&fields["web_url"]), creator: text(&fields["user"]["username"]), ..status })
}
