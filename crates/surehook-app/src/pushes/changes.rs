//! Describes the push or pull request of an event, for lists.

use std::collections::HashMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::builds::pull_request::number_in;
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_forge::hooks::PullRequestHeading;
use surehook_outbox::store::operate::bodies::inspect_payloads;
use utoipa::ToSchema;
use uuid::Uuid;

use super::labels::{PushSummary, first_line};
use crate::builds::sql::pull_request_changes;
use crate::lookup::links;
use crate::{App, AppError};

/// A push, or a new head of a pull request.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangeView {
    /// The subject of the head commit, or the title of the pull request.
    pub title: String,
    /// The author of the head commit or of the pull request. For a deletion, the pusher.
    pub author: Option<String>,
    /// For a pull request, `refs/pull/N/head` or `refs/merge-requests/N/head`.
    #[serde(rename = "ref")]
    pub ref_name: String,
    /// Null if the ref was deleted.
    pub commit: Option<String>,
    /// The number of commits that a push brought.
    pub total_commits: Option<u64>,
    pub is_forced: bool,
    /// The page of the commit or pull request on its forge. Always an HTTP or HTTPS URL.
    pub url: Option<String>,
}

impl ChangeView {
    /// A change of which nothing else is known.
    pub fn of_ref(ref_name: String, commit: Option<String>) -> Self {
        let change = Self { ref_name, commit, ..Self::default() };
        let title = match (number_in(&change.ref_name), &change.commit) {
            (Some(number), _) => format!("Pull request {number}"),
            (None, Some(_)) => format!("Push to {}", change.short_ref()),
            (None, None) => format!("Deleted {}", change.short_ref()),
        };
        Self { title, ..change }
    }

    /// The name of a branch, `tags/NAME`, `pull request N`, or the full name of another ref.
    pub fn short_ref(&self) -> String {
        match number_in(&self.ref_name) {
            Some(number) => format!("pull request {number}"),
            None => super::labels::short_ref(&self.ref_name).to_owned(),
        }
    }

    pub fn is_pull_request(&self) -> bool {
        number_in(&self.ref_name).is_some()
    }

    /// Links a push to its commit below the repository's home page.
    pub(super) fn link_commit(&mut self, home_page: &url::Url) {
        if let Some(commit) = self.commit.as_ref().filter(|_| !self.is_pull_request()) {
            self.url = Some(crate::lookup::links::commit_url(home_page, commit));
        }
    }

    fn of_push(summary: &PushSummary, payload: &[u8]) -> Option<Self> {
        let push: PushFields = serde_json::from_slice(payload).unwrap_or_default();
        let author = push.head_commit.and_then(|commit| commit.author).or(push.pusher).map(|person| person.name);
        let change = Self::of_ref(summary.ref_name.clone()?, summary.commit.clone());
        let change = change.with_heading(summary.subject.as_deref(), author.as_deref());
        Some(Self { total_commits: push.total_commits, is_forced: push.forced, ..change })
    }

    fn with_heading(self, title: Option<&str>, author: Option<&str>) -> Self {
        let shown = |text: Option<&str>| first_line(text?.trim());
        Self { title: shown(title).unwrap_or(self.title), author: shown(author), ..self }
    }
}

/// What a list shows of an event's payload.
#[derive(Clone, Default)]
pub(crate) struct EventLabel {
    pub(crate) created_at: Timestamp,
    pub(crate) push: PushSummary,
    pub(crate) change: Option<ChangeView>,
}

/// The labels of those events that exist, by id.
pub(crate) async fn labels(app: &App, event_ids: &[Uuid]) -> Result<HashMap<Uuid, EventLabel>, AppError> {
    let heads = pull_request_changes::updates(&app.database, event_ids).await?;
    let mut heads: HashMap<_, _> = heads.into_iter().map(|head| (head.target.event_id, head.target)).collect();
    let mut labels = HashMap::new();
    inspect_payloads(&app.database, event_ids, |event_id, event| {
        let push = PushSummary::of(event.event_type, event.payload);
        let change = match heads.remove(&event_id) {
            Some(head) => {
                let PullRequestHeading { title, author, url, .. } = PullRequestHeading::read(event.payload);
                let url = url.as_deref().and_then(links::web_url).map(String::from);
                let change = ChangeView { url, ..ChangeView::of_ref(head.ref_name, Some(head.commit_sha)) };
                Some(change.with_heading(title.as_deref(), author.as_deref()))
            }
            None if event.event_type == EVENT_TYPE => ChangeView::of_push(&push, event.payload),
            None => None,
        };
        labels.insert(event_id, EventLabel { created_at: event.created_at, push, change });
    })
    .await?;
    Ok(labels)
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PushFields {
    head_commit: Option<CommitFields>,
    pusher: Option<PersonFields>,
    total_commits: Option<u64>,
    forced: bool,
}

#[derive(Deserialize)]
struct CommitFields {
    author: Option<PersonFields>,
}

#[derive(Deserialize)]
struct PersonFields {
    name: String,
}
