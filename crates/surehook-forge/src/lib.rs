//! Reads the APIs and webhooks of GitHub, Gitea and GitLab.
//!
//! [`Client`] has the operations, `api` makes the requests, and [`hooks`] reads webhooks. Each forge is one `Dialect` in
//! its own directory. The code above this crate asks its [`Profile`], and never names a kind of forge.
//!
//! A new kind of forge needs a `Dialect`, a line in `kinds`, and a mock in the testkit, against which `tests/` runs.
//! Its `ForgeKind` also needs an allowance in core's `model/forges/budget`, a payload format, and a migration that
//! accepts its name.
//!
//! This crate is internal to surehook. The compatibility promise does not cover it, and any release can change it.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod api;
mod branches;
mod cache;
mod changed_paths;
mod credential;
mod dialect;
mod gitea;
mod github;
mod gitlab;
pub mod hooks;
mod kinds;
mod meter;
mod outline;
mod profile;
mod pull_requests;
mod rate_limit;
mod shorten;
#[cfg(test)]
mod tests;
mod token;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::Value;
use surehook_core::model::builds::sample::ListedWorkflow;
use surehook_core::model::forges::{
    ForgeError, ForgeKind, ForgeRepository, ForgeSettings, ForgeStatus, ForgeUrl, parse_owner,
};
use surehook_core::model::message::{Message, Part};
use uuid::Uuid;

use self::api::Api;
use self::api::visibility::if_found;
pub use self::api::visibility::if_visible;
pub use self::changed_paths::ChangeSet;
pub use self::credential::{AppKey, Credential};
pub use self::dialect::LatestRuns;
pub use self::dialect::pulls::PullDetails;
use self::dialect::{Dialect, ForgeCommit};
pub use self::github::app_setup::{AppNeeds, AppSetup, ReceivedHooks};
pub use self::meter::{Meter, MeterFuture};
pub use self::outline::parse_outline;
pub use self::profile::{HookProfile, Profile};
pub use self::pull_requests::{LatestPulls, ListedPull};

/// The most failed runs of one commit for which a read asks whether they executed anything.
/// The same limit applies to its releases, and to the pipelines whose children are read.
const EXAMINED_RUNS_MAX: usize = 30;

/// The client of each connection that this process has used.
static SHARED: LazyLock<Mutex<HashMap<Uuid, Client>>> = LazyLock::new(Mutex::default);

/// The base of the routes of a connection's API, without a trailing slash.
pub fn api_url(settings: &ForgeSettings) -> String {
    kinds::dialect_of(settings.kind).api_url(&settings.url)
}

/// Validates the name of an organization or user, or the path of a GitLab group.
pub fn parse_org(kind: ForgeKind, text: &str) -> Result<String, &'static str> {
    let org = parse_owner(text)?;
    if org.contains('/') && !Profile::of(kind).has_subgroups {
        return Err("only a GitLab group can contain a slash");
    }
    Ok(org.to_owned())
}

/// What a forge has about the builds of one commit.
#[derive(Debug)]
pub struct CommitResults {
    /// The newest statuses, check runs, workflow runs and pipelines, in no particular order.
    pub statuses: Vec<ForgeStatus>,
    /// Which of its results are invisible and why, as a clause.
    pub unreadable: Option<String>,
    /// It has too many results to read, so the absence of a build proves nothing.
    pub is_partial: bool,
}

/// The build of a pull request that the results of its head lack, because it ran in a fork or on a merge.
#[derive(Debug)]
pub struct ForkBuild {
    /// The head that was built. The pull request can have a newer one.
    pub sha: String,
    /// Its pipeline, and its jobs if the credential can see the fork.
    pub statuses: Vec<ForgeStatus>,
    /// It ran in the fork, whose author controls its statuses. Otherwise the target repository has built a merge.
    pub is_in_fork: bool,
}

/// The API of one connection. Clones share their connections, cached responses and rate limit.
#[derive(Clone)]
pub struct Client {
    api: Arc<Api>,
    settings: Arc<ForgeSettings>,
}

impl Client {
    /// A client that shares nothing, for settings that are not stored yet. It makes no request.
    pub fn new(settings: &ForgeSettings, credential: &Credential) -> Self {
        let dialect = kinds::dialect_of(settings.kind);
        let api = Api::new(settings, credential, dialect.profile(), dialect.version_header());
        Self { api: Arc::new(api), settings: Arc::new(settings.clone()) }
    }

    /// The client of a stored connection. It is replaced when the address, the owner or the credential changes.
    pub fn shared(connection_id: Uuid, settings: &ForgeSettings, credential: &Credential) -> Self {
        let access = |of: &ForgeSettings| (api_url(of), of.org.clone(), of.allow_private, of.ca_certificates.clone());
        let mut clients = SHARED.lock();
        let current = clients
            .get(&connection_id)
            .filter(|client| access(&client.settings) == access(settings) && client.api.credential == *credential);
        let client = match current {
            Some(current) => Self { api: Arc::clone(&current.api), settings: Arc::new(settings.clone()) },
            None => Self::new(settings, credential),
        };
        clients.insert(connection_id, client.clone());
        client
    }

    /// Charges this client's requests to a budget.
    #[must_use]
    pub fn metered(mut self, meter: Arc<dyn Meter>) -> Self {
        Arc::make_mut(&mut self.api).meter = Some(meter);
        self
    }

    /// A client for work that can wait. It is rate-limited while only a fifth of the forge's own limit is left.
    #[must_use]
    pub fn keeping_reserve(mut self) -> Self {
        Arc::make_mut(&mut self.api).keeps_reserve = true;
        self
    }

    /// A client whose requests wait for the end of a rate limit that is shorter than this, instead of failing.
    #[must_use]
    pub fn with_patience(mut self, patience: Duration) -> Self {
        Arc::make_mut(&mut self.api).patience = patience;
        self
    }

    /// Drops the shared clients of all other connections.
    pub fn retain(connection_ids: &[Uuid]) {
        SHARED.lock().retain(|id, _| connection_ids.contains(id));
    }

    /// See [`Credential::noun`].
    pub fn credential_noun(&self) -> &'static str {
        self.api.credential.noun()
    }

    /// See [`Profile::results_permission`].
    pub fn results_permission(&self) -> &'static str {
        self.dialect().profile().results_permission
    }

    /// The present by the forge's clock, from its last response. It is up to a second behind.
    pub fn clock(&self) -> Option<Timestamp> {
        self.api.clock()
    }

    /// Every page of the owner's repositories, including those of subgroups, by id. One failed page fails the listing.
    ///
    /// A deletion during the listing shifts the pages, and can hide another repository. Confirm an absence with
    /// [`Self::repository`].
    pub async fn repositories(&self) -> Result<Vec<ForgeRepository>, ForgeError> {
        let dialect = self.dialect();
        let org = &self.settings.org;
        let listed = match self.list(&[dialect.organization_route(org)]).await {
            Err(ForgeError::NotFound(_)) if !org.contains('/') => match self.repositories_of_user().await {
                // A token for an organization need not read users, so the name is the likelier cause.
                Err(ForgeError::Rejected(cause)) => Err(ForgeError::NotFound(format!("as a user: {cause}").into())),
                listed => listed,
            },
            listed => listed,
        };
        let mut listed = listed.map_err(|error| match error {
            ForgeError::NotFound(cause) => {
                let url = api_url(&self.settings);
                let credential = self.credential_noun();
                let text = format!("the {credential} can see no organization, group or user named {org} at {url}");
                ForgeError::NotFound(Message::from(text).then(Part::Evidence(cause.to_string())))
            }
            error => error,
        })?;
        listed.retain(|repository| repository.name_in(org).is_some());
        Ok(listed)
    }

    /// Whether the owner is an organization or group, and not a user.
    pub async fn is_organization(&self) -> Result<bool, ForgeError> {
        let route = self.dialect().organization_route(&self.settings.org);
        Ok(if_found(self.api.get(&route, |_| Some(())).await)?.is_some())
    }

    /// The repository with this id, whoever owns it now. `None` if it is deleted, or hidden from the token.
    pub async fn repository(&self, id: i64) -> Result<Option<ForgeRepository>, ForgeError> {
        Ok(if_found(self.look_up(id).await)?.flatten())
    }

    /// Like [`Self::repository`], but `None` only if the forge states that it takes no more pushes. A bare 404, which
    /// a token without access also gets, is [`ForgeError::NotFound`].
    pub async fn look_up(&self, id: i64) -> Result<Option<ForgeRepository>, ForgeError> {
        Ok(self.api.get(&self.dialect().repository_route(id), |fields| self.parse_repository(fields)).await?.body)
    }

    /// Whether the forge redirects a repository's former name to another owner. Gitea sends no webhook for a transfer,
    /// and does this even if the token can no longer see the repository. GitHub and GitLab do not reveal that.
    pub async fn redirects_to_other_owner(&self, full_name: &str) -> Result<bool, ForgeError> {
        if !self.dialect().profile().redirects_former_names {
            return Ok(false);
        }
        let location = self.api.redirect_of(&format!("/repos/{full_name}")).await?.unwrap_or_default();
        let new_name = location.split_once("/api/v1/repos/").map(|(_, name)| name);
        Ok(new_name.is_some_and(|name| surehook_core::model::forges::name_in(name, &self.settings.org).is_none()))
    }

    /// Reads everything that CI servers have reported about a commit. `is_private` is false if that is unknown.
    /// `latest` supplies the runs that the forge does not list for the commit yet, and can be empty.
    pub async fn results(
        &self,
        id: i64,
        full_name: &str,
        sha: &str,
        is_private: bool,
        latest: &LatestRuns,
    ) -> Result<CommitResults, ForgeError> {
        let statuses = self.statuses(id, full_name, sha).await?;
        self.dialect()
            .add_runs(self, ForgeCommit { repository_id: id, full_name, sha, is_private, latest }, statuses)
            .await
    }

    /// Costs one request on a forge whose list of a commit's runs can lag, and none on the others.
    pub async fn latest_runs(&self, full_name: &str) -> Result<LatestRuns, ForgeError> {
        self.dialect().latest_runs(self, full_name).await
    }

    /// Whether a tag has a published release. A prerelease can start other workflows, and does not count.
    /// Costs one request on a forge that names a release as the cause of a run, and is false on the others.
    pub async fn has_release(&self, full_name: &str, tag: &str) -> Result<bool, ForgeError> {
        self.dialect().has_release(self, full_name, tag).await
    }

    /// The workflows that are defined in a repository. Costs one request on a forge that can disable them, and is
    /// empty on the others.
    pub async fn workflows(&self, full_name: &str) -> Result<Vec<ListedWorkflow>, ForgeError> {
        self.dialect().workflows(self, full_name).await
    }

    /// The paths of the workflows of Actions that a person has disabled. Costs one request. Empty if the forge does not
    /// list its workflows, as Forgejo and Gitea before 1.24.
    pub async fn disabled_workflow_paths(&self, full_name: &str) -> Result<Vec<String>, ForgeError> {
        let route = format!("/repos/{full_name}/actions/workflows?per_page=100");
        let path = |fields: &Value| text(&fields["path"]).filter(|_| fields["state"] == "disabled_manually");
        Ok(api::if_visible(self.api.first_page(&route, "workflows", path).await)?.unwrap_or_default())
    }

    /// Whether the forge may have deleted the results of a build from this time. Costs up to one request.
    pub async fn may_have_deleted_results(
        &self,
        full_name: &str,
        built_at: Timestamp,
        latest: &LatestRuns,
    ) -> Result<bool, ForgeError> {
        self.dialect().may_have_deleted_results(self, full_name, built_at, latest).await
    }

    /// The build of a pull request, unless [`Self::results`] has it. It costs no request on a forge that reports every
    /// build on the head, in the pull request's repository.
    pub async fn fork_build(&self, id: i64, number: i64) -> Result<Option<ForkBuild>, ForgeError> {
        self.dialect().fork_build(self, id, number).await
    }

    /// The newest plain statuses of a commit, in no particular order.
    async fn statuses(&self, id: i64, full_name: &str, sha: &str) -> Result<CommitResults, ForgeError> {
        let dialect = self.dialect();
        let route = dialect.statuses_route(id, full_name, sha);
        let newest = self
            .api
            .newest(&route, dialect.paging(), None, |fields| dialect.status(fields), |status| status.id)
            .await?;
        Ok(CommitResults { statuses: newest.items, unreadable: None, is_partial: newest.is_partial })
    }

    /// An app is no user, so only its installation lists the private ones.
    async fn repositories_of_user(&self) -> Result<Vec<ForgeRepository>, ForgeError> {
        if self.api.credential.app_id().is_none() {
            return self.list(&self.dialect().user_routes(&self.settings.org)).await;
        }
        let parse = |fields: &Value| self.parse_repository(fields);
        let paging = self.dialect().paging();
        let mut listed = self.api.list("/installation/repositories", paging, Some("repositories"), parse).await?;
        listed.sort_by_key(|repository| repository.id);
        listed.dedup_by_key(|repository| repository.id);
        Ok(listed)
    }

    async fn list(&self, routes: &[String]) -> Result<Vec<ForgeRepository>, ForgeError> {
        let mut found = BTreeMap::new();
        for route in routes {
            let listed = self.api.list(route, self.dialect().paging(), None, |fields| self.parse_repository(fields));
            found.extend(listed.await?.into_iter().map(|repository| (repository.id, repository)));
        }
        Ok(found.into_values().collect())
    }

    /// `None` if it is invalid, and `Some(None)` for a deleted one.
    fn parse_repository(&self, fields: &Value) -> Option<Option<ForgeRepository>> {
        let repository = self.dialect().repository(&self.settings.url, fields)?;
        Some((!self.dialect().is_deleted(fields)).then_some(repository))
    }

    fn dialect(&self) -> &'static dyn Dialect {
        kinds::dialect_of(self.settings.kind)
    }
}

/// A repository that is not a copy, from the fields with these names: full name, clone URL, web URL and SSH URL.
fn repository(url: &ForgeUrl, fields: &Value, names: [&str; 4]) -> Option<ForgeRepository> {
    let [full_name, clone_url, web_url, ssh_url] = names.map(|name| line(&fields[name]));
    let full_name = full_name?;
    let is_http = |url: &String| url.starts_with("https://") || url.starts_with("http://");
    let has_no_credentials =
        |url: &String| url::Url::parse(url).is_ok_and(|url| url.username().is_empty() && url.password().is_none());
    let web_url = web_url.filter(is_http);
    Some(ForgeRepository {
        id: fields["id"].as_i64().filter(|id| *id > 0)?,
        clone_url: url.clone_url(&full_name, clone_url.as_deref())?,
        web_url: web_url.unwrap_or_else(|| format!("{}/{full_name}", url.as_str())),
        ssh_url,
        public_clone_url: clone_url.filter(is_http).filter(has_no_credentials),
        default_branch: line(&fields["default_branch"]),
        created_at: time(&fields["created_at"]),
        activity_at: None,
        is_copy: false,
        may_be_import: false,
        parent: line(&fields["parent"]["full_name"]),
        is_importing: false,
        is_private: fields["private"] != false,
        has_code: true,
        is_archived: fields["archived"] == true,
        size_bytes: size(&fields["size"]).map(|kibibytes| kibibytes.saturating_mul(1024)),
        full_name,
    })
}

/// A string that is not empty.
fn text(value: &Value) -> Option<String> {
    value.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}

/// A name or URL that can be stored and printed.
fn line(value: &Value) -> Option<String> {
    const BYTES_MAX: usize = 2048;
    text(value).filter(|text| text.len() <= BYTES_MAX && !text.contains(char::is_control))
}

fn size(value: &Value) -> Option<i64> {
    value.as_i64().filter(|size| *size >= 0)
}

fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}
