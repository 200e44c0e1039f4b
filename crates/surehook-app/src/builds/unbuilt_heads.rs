//! Shows the heads that checks have found without a build, in lists and in alerts. `check/kept` follows them.

use std::collections::HashMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::alerts::builds::{AlertedBuild, BuildLinks, BuildResult};
use surehook_core::model::alerts::message::unbuilt_heads as words;
use surehook_core::model::builds::{BuildPolicy, ExpectationState, short_ref_name};
use surehook_core::model::wording::truncate;
use surehook_runtime::Database;
use surehook_store::endpoints::build_policies;
use utoipa::ToSchema;
use uuid::Uuid;

use super::sql::statuses;
use super::sql::unbuilt_heads::{self, KeptHead};
use crate::lookup::links;
use crate::views::mask::Mask;
use crate::{App, AppError};

pub const HEADS_LISTED_MAX: usize = 500;
const AUTHOR_CHARS_MAX: usize = 100;

/// The head of a default branch or pull request that the check of an endpoint has found without a build or its result.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct UnbuiltHeadView {
    /// To dismiss it, give this as the `event_id`.
    pub head_id: Uuid,
    pub endpoint: String,
    pub repository: String,
    #[serde(rename = "ref")]
    pub ref_name: String,
    pub pull_request: Option<i64>,
    pub commit: String,
    pub title: String,
    /// Its page in the forge.
    pub url: Option<String>,
    /// About when it was pushed.
    pub changed_at: Timestamp,
    /// `expected` until its deadline, and then `missing`.
    pub state: ExpectationState,
    /// Its build has started, and has no result.
    pub has_started: bool,
    /// It opens an alert while it is missing. False if its deadline had passed before the check.
    pub may_alert: bool,
}

impl UnbuiltHeadView {
    /// The branch or the pull request, for people.
    pub fn subject(&self) -> String {
        match self.pull_request {
            Some(number) => format!("pull request {number}"),
            None => short_ref_name(&self.ref_name).to_owned(),
        }
    }

    /// In the words of the check's report.
    pub fn finding(&self) -> &'static str {
        match (self.state, self.has_started) {
            (ExpectationState::Expected, _) => "too recent to tell",
            (_, true) => "no result",
            (_, false) => "no build",
        }
    }
}

/// Up to [`HEADS_LISTED_MAX`] heads: first those that can alert, and then the newest.
pub async fn list(app: &App) -> Result<Vec<UnbuiltHeadView>, AppError> {
    let policies = build_policies::in_force(&app.database).await?;
    let names: HashMap<Uuid, String> =
        policies.into_iter().map(|policy| (policy.endpoint_id, policy.endpoint_name)).collect();
    let heads =
        unbuilt_heads::list(&app.database, &Vec::from_iter(names.keys().copied()), HEADS_LISTED_MAX as i64).await?;

    let view = |KeptHead { head_id, repository, state, found, .. }| UnbuiltHeadView {
        head_id,
        endpoint: names.get(&found.endpoint_id).cloned().unwrap_or_default(),
        repository,
        ref_name: found.ref_name,
        pull_request: found.pull_request,
        commit: found.commit_sha,
        title: Mask::Hide.text(&found.title),
        url: found.url.as_deref().and_then(links::web_url).map(String::from),
        changed_at: found.pushed_at,
        state,
        has_started: found.started_at.is_some(),
        may_alert: found.may_alert,
    };
    Ok(heads.into_iter().map(view).collect())
}

/// A missing head as an alert reports it, with the sentences of its explanation.
pub(crate) async fn alerted(
    database: &Database,
    policy: &BuildPolicy,
    head: &KeptHead,
) -> Result<(AlertedBuild, Vec<String>), AppError> {
    let found = &head.found;
    let home_page = links::home_pages_in(database, &[found.repository_id]).await?.remove(&found.repository_id);
    let pull_request_url = found.pull_request.and(found.url.as_deref()).and_then(links::web_url);

    let mut build = AlertedBuild {
        event_id: head.head_id,
        endpoint_id: found.endpoint_id,
        endpoint: policy.endpoint_name.clone(),
        repository_id: found.repository_id,
        repository: head.repository.clone(),
        ref_name: found.ref_name.clone(),
        commit: found.commit_sha.clone(),
        title: Some(Mask::Hide.text(&found.title)),
        author: Some(truncate(&found.facts.author, AUTHOR_CHARS_MAX)).filter(|name| !name.is_empty()),
        pushed_at: found.pushed_at,
        links: BuildLinks {
            commit: home_page.as_ref().map(|page| links::commit_url(page, &found.commit_sha)),
            pull_request: pull_request_url.map(String::from),
            ..BuildLinks::default()
        },
        result: if found.started_at.is_some() { BuildResult::Stuck } else { BuildResult::Missing },
        ..AlertedBuild::default()
    };
    if let Some(status_id) = head.deciding_status_id
        && let Some(status) = statuses::find(&database.session().await?, status_id).await?
    {
        build.set_status(&status, status.link_from(home_page.as_ref()));
    }

    let sentences = words::explain(&mut build, &found.facts.usual_context);
    Ok((build, sentences))
}
