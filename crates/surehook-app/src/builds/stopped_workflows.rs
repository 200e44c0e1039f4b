//! Turns stopped workflows into problems. An endpoint has one problem, whose members are the workflows.

use std::collections::BTreeSet;

use surehook_core::model::alerts::problem::{Kind, Member, Problem};
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::builds::stops::StoppedWorkflow;
use surehook_runtime::Database;
use surehook_store::endpoints::build_policies;

use super::sql::records::{self, RecordSummary};
use crate::AppError;
use crate::wording::list;

/// The most workflows, and the most repositories, in one text.
const NAMED_MAX: usize = 5;

pub(crate) async fn find(database: &Database) -> Result<Vec<Problem>, AppError> {
    let mut policies = build_policies::in_force(database).await?;
    policies.retain(BuildPolicy::expects_only_usual);
    if policies.is_empty() {
        return Ok(Vec::new());
    }

    let endpoint_ids = Vec::from_iter(policies.iter().map(|policy| policy.endpoint_id));
    let found = records::with_stopped_workflows(&database.session().await?, &endpoint_ids).await?;
    Ok(policies.iter().filter_map(|policy| problem(policy, &found)).collect())
}

fn problem(policy: &BuildPolicy, found: &[RecordSummary]) -> Option<Problem> {
    let mut members = Vec::new();
    for summary in found.iter().filter(|summary| summary.endpoint_id == policy.endpoint_id) {
        let record = summary.record.clone().for_glob(policy.context());
        let mut ids = BTreeSet::new();
        for workflow in record.stopped() {
            let id = workflow.member_id(summary.repository_id);
            if ids.insert(id.clone()) {
                let details = Some(describe(&summary.repository, workflow, record.stopped()));
                members.push(Member { details, ..Member::new(id, &summary.repository) });
            }
        }
    }

    let repositories = BTreeSet::from_iter(members.iter().map(|member| member.name.as_str()));
    let mut details = members.first()?.details.clone()?;
    if repositories.len() > 1 {
        let named = list(&Vec::from_iter(repositories), NAMED_MAX);
        details = format!("workflows have stopped in {named}. For example, {details}");
    }
    if let [only] = &mut members[..] {
        only.details = None;
    }
    Some(Problem::new(Kind::WorkflowStopped, policy.endpoint_id, &policy.endpoint_name, details).with_members(members))
}

/// `stopped` are all those of the repository.
fn describe(repository: &str, workflow: &StoppedWorkflow, stopped: &[StoppedWorkflow]) -> String {
    let names = BTreeSet::from_iter(stopped.iter().map(|workflow| format!("\"{}\"", workflow.name)));
    let subject = if names.len() == 1 { "a workflow has" } else { "workflows have" };
    format!(
        "{subject} stopped in {repository}: {}. Other workflows still run, but \"{}\" has missed the {} since commit \
         {:.12}",
        list(&Vec::from_iter(names), NAMED_MAX),
        workflow.name,
        workflow.updates,
        workflow.first_missed,
    )
}
