//! The interface behind which each kind of forge has its routes, its fields and its webhooks.

pub(crate) mod fields;
pub(crate) mod hooks;
pub(crate) mod pulls;

use std::pin::Pin;

use http::HeaderMap;
use jiff::Timestamp;
use serde_json::Value;
use surehook_core::model::builds::pull_request::PullRequestEvent;
use surehook_core::model::builds::sample::ListedWorkflow;
use surehook_core::model::forges::comparison::PullAction;
use surehook_core::model::forges::{ForgeError, ForgeRepository, ForgeStatus, ForgeUrl};

use self::hooks::{Change, PusherFields, SiteHeaders, Subject, SubjectFields};
use self::pulls::MissedChange;
use crate::api::{Paging, VersionHeader};
use crate::{ChangeSet, Client, CommitResults, ForkBuild, Profile};

/// The body of a webhook. The inner error says why it cannot be built.
pub(crate) type EventFuture<'a> =
    Pin<Box<dyn Future<Output = Result<Result<Value, &'static str>, ForgeError>> + Send + 'a>>;

pub(crate) type ReadFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, ForgeError>> + Send + 'a>>;
pub(crate) type ResultsFuture<'a> = ReadFuture<'a, CommitResults>;

/// A commit, with both of the ways in which forges name its repository.
#[derive(Clone, Copy)]
pub(crate) struct ForgeCommit<'a> {
    pub(crate) repository_id: i64,
    pub(crate) full_name: &'a str,
    pub(crate) sha: &'a str,
    pub(crate) is_private: bool,
    /// Of its repository.
    pub(crate) latest: &'a LatestRuns,
}

/// One kind of forge. Routes are relative to the base of the API.
pub(crate) trait Dialect: HookDialect + PullDialect + Sync {
    fn profile(&self) -> &'static Profile;
    /// The base of the API's routes, without a trailing slash.
    fn api_url(&self, url: &ForgeUrl) -> String;
    fn paging(&self) -> Paging;
    fn organization_route(&self, org: &str) -> String;
    /// Together they list a user's repositories, and possibly those of other owners.
    fn user_routes(&self, user: &str) -> Vec<String>;
    fn repository_route(&self, id: i64) -> String;
    fn statuses_route(&self, id: i64, full_name: &str, sha: &str) -> String;
    /// Lists the history of an escaped branch or commit, newest first. It has a query.
    fn commits_route(&self, id: i64, full_name: &str, start: &str) -> String;
    /// Lists the pushes to an escaped branch, newest first, and possibly other activity. It has a query.
    fn pushes_route(&self, id: i64, full_name: &str, branch: &str) -> String;
    /// Lists the changed files. It has no query.
    fn files_route(&self, id: i64, full_name: &str, change: ChangeSet<'_>) -> String;
    /// `None` if a required field is missing or invalid.
    fn repository(&self, url: &ForgeUrl, fields: &Value) -> Option<ForgeRepository>;
    /// `None` if it is not a report of a build.
    fn status(&self, fields: &Value) -> Option<ForgeStatus>;

    /// Completes a commit's statuses with the runs or pipelines of the forge's own CI.
    fn add_runs<'a>(
        &self,
        _client: &'a Client,
        _commit: ForgeCommit<'a>,
        statuses: CommitResults,
    ) -> ResultsFuture<'a> {
        Box::pin(std::future::ready(Ok(statuses)))
    }

    /// See [`Client::latest_runs`].
    fn latest_runs<'a>(&self, _client: &'a Client, _full_name: &'a str) -> ReadFuture<'a, LatestRuns> {
        Box::pin(std::future::ready(Ok(LatestRuns::default())))
    }

    /// See [`Client::has_release`].
    fn has_release<'a>(&self, _client: &'a Client, _full_name: &'a str, _tag: &'a str) -> ReadFuture<'a, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// See [`Client::workflows`].
    fn workflows<'a>(&self, _client: &'a Client, _full_name: &'a str) -> ReadFuture<'a, Vec<ListedWorkflow>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// See [`Client::may_have_deleted_results`].
    fn may_have_deleted_results<'a>(
        &self,
        _client: &'a Client,
        _full_name: &'a str,
        _built_at: Timestamp,
        _latest: &'a LatestRuns,
    ) -> ReadFuture<'a, bool> {
        Box::pin(std::future::ready(Ok(false)))
    }

    /// See [`Client::fork_build`].
    fn fork_build<'a>(&self, _client: &'a Client, _id: i64, _number: i64) -> ReadFuture<'a, Option<ForkBuild>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// `None` if the routes contain the version of the API.
    fn version_header(&self) -> Option<VersionHeader> {
        None
    }

    /// Whether the forge only lists it until it is erased.
    fn is_deleted(&self, _fields: &Value) -> bool {
        false
    }
}

/// Reads a forge's webhooks. An event's `name` is canonical: lowercase, with underscores.
pub(crate) trait HookDialect {
    /// Chooses the repository that an event is about.
    fn subject(&self, name: &str, fields: SubjectFields<'_>) -> Option<Subject>;
    /// What has happened to that repository.
    fn change(&self, name: &str, fields: &SubjectFields<'_>) -> Option<Change>;
    /// For an event that reports on a build, the JSON pointer to its commit.
    fn built_commit_pointer(&self, name: &str) -> Option<String>;
    /// The account that made a ref update.
    fn pusher<'a>(&self, body: &'a Value) -> PusherFields<'a>;

    /// Replaces the forge's other spellings of a name that is in lowercase and has underscores.
    fn canonical_name(&self, name: String) -> String {
        name
    }

    /// The name of an event whose header does not tell it apart from others.
    fn name_in_body(&self, _header_name: &str, _body: &[u8]) -> Option<&'static str> {
        None
    }

    /// Whether the webhook is configured for the whole organization. `None` if the forge does not say.
    fn is_from_organization(&self, _headers: &HeaderMap) -> Option<bool> {
        None
    }

    /// Where the webhook is configured, if the forge says so and gives each webhook's copy of an event its own id.
    fn level(&self, _headers: &HeaderMap) -> Option<&'static str> {
        None
    }

    /// Whether the webhook belongs to an app.
    fn is_from_app(&self, _headers: &HeaderMap) -> bool {
        false
    }

    /// The headers that name the forge's installation. `None` if this webhook does not show whether it has any.
    fn site_headers(&self, _headers: &HeaderMap, _subject: &Subject) -> Option<SiteHeaders> {
        None
    }

    /// The subtype of the event for this change of a pull request, if it differs from the event's name.
    fn pull_subtype(&self, _action: PullAction) -> Option<&'static str> {
        None
    }
}

/// Lists and reads a forge's pull requests. `fields` are those of one, from the API or a webhook. `body` is a webhook's.
pub(crate) trait PullDialect {
    /// Lists an organization's pull requests that have changed since a time, if one is given. Both texts are escaped.
    fn search_route(&self, org: &str, since: Option<&str>, is_open_only: bool) -> String;
    fn pulls_route(&self, _id: i64, full_name: &str) -> String {
        format!("/repos/{full_name}/pulls")
    }
    /// The query for [`Self::pulls_route`] that lists the latest change first.
    fn pulls_query(&self, is_open_only: bool) -> String;

    /// The ref under which the forge keeps the head of a pull request.
    fn pull_ref(&self, number: i64) -> String {
        format!("refs/pull/{number}/head")
    }

    /// Whether a repository whose pull requests are turned off refuses the request for them, instead of a 404.
    fn refuses_disabled_pulls(&self) -> bool {
        false
    }

    fn number(&self, fields: &Value) -> Option<i64> {
        fields["number"].as_i64()
    }
    fn head<'a>(&self, fields: &'a Value) -> &'a Value {
        &fields["head"]["sha"]
    }
    fn is_draft(&self, fields: &Value) -> bool;
    /// Whether it was a draft before the change that a webhook reports. `None` if that change cannot have affected it.
    fn was_draft(&self, body: &Value) -> Option<bool>;
    fn fields_in<'a>(&self, body: &'a Value) -> &'a Value {
        &body["pull_request"]
    }
    /// `None` unless it was opened, reopened, closed or pushed to.
    fn action(&self, body: &Value) -> Option<PullAction>;
    /// `None` for a change that does not concern builds, and for a body without a number or a needed head.
    fn build_change(&self, body: &Value) -> Option<PullRequestEvent>;
    /// Builds the webhook that the forge would have sent.
    fn missed_event<'a>(&self, client: &'a Client, change: MissedChange<'a>) -> EventFuture<'a>;
}

/// One page of a repository's newest runs.
#[derive(Debug, Default)]
pub struct LatestRuns {
    pub(crate) runs: Vec<LatestRun>,
    /// The forge has listed them, and stores no run of any commit.
    pub(crate) has_none: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LatestRun {
    pub(crate) id: i64,
    pub(crate) sha: String,
    pub(crate) is_for_push: bool,
    /// Those of the forge's fields that its dialect reads.
    pub(crate) fields: Value,
}

impl LatestRuns {
    /// The ids of a commit's runs, as in `StatusOrigin::run_id`.
    pub fn ids_of(&self, sha: &str) -> Vec<i64> {
        self.of_commit(sha).map(|run| run.id).collect()
    }

    /// Whether a push of the commit has started one of them.
    pub fn has_push_of(&self, sha: &str) -> bool {
        self.of_commit(sha).any(|run| run.is_for_push)
    }

    pub(crate) fn of_commit(&self, sha: &str) -> impl Iterator<Item = &LatestRun> {
        self.runs.iter().filter(move |run| run.sha == sha)
    }
}
