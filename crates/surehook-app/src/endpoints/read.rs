//! Lists and shows endpoints.

use std::collections::HashMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_capture::payload::formats::Format;
use surehook_capture::routing::{Routing, warnings};
use surehook_core::model::alerts::delivery::EndpointFacts;
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::builds::keys::describe_accepted;
use surehook_core::model::message::Warning;
use surehook_outbox::model::endpoint::{Endpoint, EndpointState};
use surehook_outbox::model::scope::{MULTIPLE, Selector};
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointBatch, EndpointColumns, EndpointName};
use surehook_runtime::{Session, admission};
use surehook_store::endpoints::{build_policies, routes, scopes};
use utoipa::ToSchema;
use uuid::Uuid;

use super::deploying::{self, DeployedRefView};
use super::find;
use super::mismatches::{glob_aggregates, missing_branches};
use super::record::{EndpointRecord, FilterView, TemplateView};
use super::sql::{self, ConcurrencyView};
use super::status::BacklogView;
use crate::builds::sql::counts::{self, BuildCounts, RepositoryBuilds};
use crate::builds::sql::{excuses, records};
use crate::health::sql::delivery;
use crate::health::{Assessment, EndpointProblems, HealthProblem, HealthState};
use crate::views::mask::Mask;
use crate::views::paging;
use crate::views::warnings::unmatched_scope;
use crate::{App, AppError, Page, PageRequest, access};

/// The number of endpoints after which [`summarize_page`] checks whether its page is full.
const SUMMARIZED_TOGETHER: usize = 200;
/// The most entries of `builds_by_repository`.
const REPOSITORIES_SHOWN: u32 = 20;

/// Selects endpoints.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EndpointQuery {
    /// Include removed endpoints.
    pub removed: bool,
    /// Only the endpoints of this owner.
    pub owner: Option<String>,
}

/// An endpoint's settings and health.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EndpointView {
    #[serde(flatten)]
    pub record: EndpointRecord,
    pub filter: FilterView,
    /// The filter as command-line options; empty if it passes everything.
    pub filter_options: Vec<String>,
    /// Whether its format drops other refs, because no filter selects any.
    pub branches_and_tags_only: bool,
    pub template: TemplateView,
    /// The name of the repository with the id `aggregate_id`.
    pub repository: Option<String>,
    /// Every scope, as repository names and globs. An exclusion starts with `!`. Empty for alerts and for an application's aggregate.
    pub repositories: Vec<String>,
    /// Why its scopes match no repository. If only some of them match none, that is one of the `warnings`.
    pub scope_warning: Option<String>,
    /// Why its event types may match nothing.
    pub event_type_warning: Option<String>,
    pub health: HealthState,
    /// The problems from which `health` is derived, worst first.
    pub problems: Vec<HealthProblem>,
    /// Pending deliveries.
    pub pending: i64,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// Why its stored settings are invalid, or else the latest error of a pending delivery or a dead letter.
    pub last_error: Option<String>,
    pub last_error_at: Option<Timestamp>,
    /// The database's time when this was read.
    pub as_of: Timestamp,
}

/// An endpoint with the details of its backlog.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EndpointDetail {
    #[serde(flatten)]
    pub endpoint: EndpointView,
    /// One entry per worker that has used the endpoint recently.
    pub windows: Vec<ConcurrencyView>,
    pub now: BacklogView,
    /// Its builds within the retention period. Null without `expect_status`.
    pub builds: Option<BuildCounts>,
    /// `builds` for the 20 repositories with the most losses. `/statistics` has more, and other periods.
    pub builds_by_repository: Vec<RepositoryBuilds>,
    /// Up to 20 contexts that were reported for its latest builds, whether or not `expect_status` matches them.
    pub reported_contexts: Vec<String>,
    /// With `expect_builds` set to `usual`, the updates that it has learned not to expect builds of. It covers the
    /// 5,000 newest combinations of a person and a path pattern.
    pub excused_updates: Vec<ExcusedUpdates>,
    /// At a deploy hook, the last commit sent of the 20 refs that were pushed last.
    pub deployed_refs: Vec<DeployedRefView>,
    /// Settings that are valid but probably unintended, and steps left for the operator.
    #[schema(value_type = Vec<String>)]
    pub warnings: Vec<Warning>,
}

/// A kind of update that needs no build, because the CI server has skipped it twice or an operator has said so.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct ExcusedUpdates {
    pub repository: String,
    /// The refs, the person and the files, for people.
    pub description: String,
}

/// The endpoints that select a repository's pushes, or other events of its forge.
#[derive(Clone, Debug)]
pub struct Receivers {
    /// The first ones by name, without their `ca_subjects`.
    pub shown: Vec<EndpointView>,
    pub total: usize,
    /// Whether any of them selects the pushes, if only to alert about their builds.
    pub selects_pushes: bool,
    /// Whether any of them can be sent a push.
    pub sends_pushes: bool,
}

impl EndpointView {
    /// Hides the credentials in its URL, headers and error.
    pub fn masked(mut self, mask: Mask) -> Self {
        self.template.path = self.template.path.map(|path| mask.path_at(&self.record.url, &path));
        self.record.url = mask.url(&self.record.url);
        for (name, value) in &mut self.record.headers {
            *value = mask.header(name, value).to_owned();
        }
        self.last_error = self.last_error.map(|error| mask.text(&error));
        self
    }

    /// Its [`Self::scopes`] in one line.
    pub fn scope(&self) -> String {
        self.scopes().join(", ")
    }

    /// The repository names, globs or aggregate id that it subscribes to, or `alerts`.
    pub fn scopes(&self) -> Vec<String> {
        let scope = match (&self.record.aggregate_id, &self.record.aggregate_group) {
            (Some(id), _) => self.repository.as_ref().unwrap_or(id).clone(),
            (None, Some(group)) if group == MULTIPLE || group.starts_with('!') => return self.repositories.clone(),
            (None, Some(group)) => format!("{group}/*"),
            _ if self.record.purpose().duty.carries_alerts() => "alerts".into(),
            _ => "*".into(),
        };
        vec![scope]
    }
}

/// Lists endpoints by name, with removed ones last.
pub async fn list_matching(app: &App, query: EndpointQuery) -> Result<Vec<EndpointView>, AppError> {
    let names = matching_names(app, &query).await?;
    list_by_id(app, &ids_of(&names), query.removed).await
}

/// One page of [`list_matching`]. It ends early if the settings take too much memory.
pub async fn list_page(app: &App, query: EndpointQuery, page: PageRequest) -> Result<Page<EndpointView>, AppError> {
    let key = |endpoint: &EndpointName| (endpoint.is_removed, endpoint.name.clone(), endpoint.endpoint_id);
    let Page { items: names, next_cursor } = page.slice(matching_names(app, &query).await?, key)?;
    let mut items: Vec<EndpointView> = Vec::new();
    for batch in endpoint_lists::batches(&app.database, &ids_of(&names), query.removed).await? {
        if let Some(EndpointView { record, .. }) = items.last().filter(|_| admission::is_filling_up()) {
            let last = paging::encode(&(record.state == EndpointState::Removed, &record.name, record.endpoint_id));
            return Ok(Page { items, next_cursor: Some(last) });
        }
        items.extend(complete_views(app, &batch).await?);
    }
    Ok(Page { items, next_cursor })
}

/// One page of the endpoints for which `summarize` returns a value, by name. It gets them without their `ca_subjects`.
/// Holds only a batch of endpoints at a time, and stops reading when the page is full.
pub async fn summarize_page<T>(
    app: &App,
    owner: Option<&str>,
    page: PageRequest,
    mut summarize: impl FnMut(&EndpointView) -> Option<T>,
) -> Result<Page<T>, AppError> {
    let mut names = endpoint_lists::names(&app.database, owner, false).await?;
    page.skip_earlier(&mut names, |endpoint| endpoint.name.clone())?;
    let mut found = Vec::new();
    for ids in ids_of(&names).chunks(SUMMARIZED_TOGETHER) {
        for batch in endpoint_lists::batches(&app.database, ids, false).await? {
            for view in admission::transient(views(app, &batch)).await? {
                if let Some(summary) = summarize(&view) {
                    found.push((view.record.name, summary));
                }
            }
        }
        if found.len() > page.limit as usize {
            break;
        }
    }
    Ok(page.page(found, |(name, _)| name.clone()).map(|(_, summary)| summary))
}

/// The receivers of a repository, of which at most `limit` are shown.
pub async fn receivers_of(app: &App, repository_id: Uuid, limit: usize) -> Result<Receivers, AppError> {
    let all = routes::subscribers(&app.database.session().await?, repository_id).await?;
    let ids = Vec::from_iter(all.iter().take(limit).map(|subscriber| subscriber.endpoint_id));
    let mut shown = Vec::new();
    for batch in endpoint_lists::batches(&app.database, &ids, true).await? {
        shown.extend(views(app, &batch).await?);
    }
    Ok(Receivers {
        shown,
        total: all.len(),
        selects_pushes: all.iter().any(|subscriber| subscriber.selects_pushes),
        sends_pushes: all.iter().any(|subscriber| subscriber.selects_pushes && !subscriber.sends_nothing),
    })
}

/// The first `limit` endpoints whose names contain `text` in any case.
pub(crate) async fn named_like(app: &App, text: &str, limit: usize) -> Result<Vec<EndpointView>, AppError> {
    let text = text.to_lowercase();
    let mut found = endpoint_lists::names(&app.database, None, false).await?;
    found.retain(|endpoint| endpoint.name.to_lowercase().contains(&text));
    found.truncate(limit);
    if found.is_empty() { Ok(Vec::new()) } else { list_by_id(app, &ids_of(&found), false).await }
}

async fn matching_names(app: &App, query: &EndpointQuery) -> Result<Vec<EndpointName>, AppError> {
    access::check_owner(query.owner.as_deref())?;
    let mut names = endpoint_lists::names(&app.database, query.owner.as_deref(), query.removed).await?;
    let hidden = super::owners::hidden_endpoint_ids(app).await?;
    names.retain(|endpoint| !hidden.contains(&endpoint.endpoint_id));
    Ok(names)
}

fn ids_of(names: &[EndpointName]) -> Vec<Uuid> {
    names.iter().map(|endpoint| endpoint.endpoint_id).collect()
}

async fn list_by_id(app: &App, ids: &[Uuid], with_removed: bool) -> Result<Vec<EndpointView>, AppError> {
    let mut found = Vec::new();
    for batch in endpoint_lists::batches(&app.database, ids, with_removed).await? {
        found.extend(complete_views(app, &batch).await?);
    }
    Ok(found)
}

async fn complete_views(app: &App, batch: &EndpointBatch) -> Result<Vec<EndpointView>, AppError> {
    let mut views = views(app, batch).await?;
    let ids = Vec::from_iter(views.iter().map(|view| view.record.endpoint_id));
    let mut subjects = endpoint_lists::ca_subjects(&app.database, &ids).await?;
    for EndpointView { record, .. } in &mut views {
        record.options.ca_subjects = subjects.remove(&record.endpoint_id).unwrap_or_default();
    }
    Ok(views)
}

/// Leaves `ca_subjects` empty.
async fn views(app: &App, batch: &EndpointBatch) -> Result<Vec<EndpointView>, AppError> {
    let endpoints = batch.read(&app.database, EndpointColumns::WithoutAuthorities).await?;
    let ids: Vec<Uuid> = endpoints.iter().map(|endpoint| endpoint.endpoint_id).collect();
    let backlogs = delivery::of_endpoints(&app.database, &ids).await?;
    let reader = Reader::new(app, &endpoints).await?;
    let routings = Routing::load_many(&reader.session, &ids).await?;
    let policies = build_policies::load_many(&reader.session, &ids).await?;
    let mut views = Vec::with_capacity(ids.len());
    for (((endpoint, backlog), routing), policy) in endpoints.into_iter().zip(backlogs).zip(routings).zip(policies) {
        views.push(reader.view(endpoint, &policy, routing, &backlog).await?);
    }
    Ok(views)
}

/// Shows the endpoint with this name or id.
pub async fn show(app: &App, name: &str) -> Result<EndpointDetail, AppError> {
    detail(app, find(app, name).await?).await
}

pub(crate) async fn detail(app: &App, endpoint: Endpoint) -> Result<EndpointDetail, AppError> {
    let id = endpoint.endpoint_id;
    let alerts = crate::health::alerts::open_for(app, &id.to_string()).await?;
    let policy = build_policies::load(&app.database.session().await?, id).await?;
    let figures = match policy.expect_status {
        Some(_) => Some(counts::read(&app.database, &[Timestamp::UNIX_EPOCH], Some(id), REPOSITORIES_SHOWN).await?),
        None => None,
    };
    let deployed_refs = Box::pin(deploying::refs(app, &endpoint)).await?;
    let backlog = delivery::of_endpoint(&app.database, id).await?;
    let reader = Reader::new(app, std::slice::from_ref(&endpoint)).await?;
    let session = &reader.session;
    let routing = Routing::load(session, id).await?;
    let windows = sql::concurrency(session, id).await?;
    let invalid = warnings::invalid_routing_warning(&endpoint.name, &routing);
    let unrouted = warnings::unrouted_warning(session, &endpoint).await?;
    let event_types = warnings::event_type_warning(session, &endpoint).await?;
    let mut patterns = routing.filter.warnings();
    patterns.extend(missing_branches(session, &[(&endpoint, &routing)]).await?.into_iter().map(Warning::from));
    patterns.extend(glob_aggregates(session, std::slice::from_ref(&endpoint)).await?.into_iter().map(Warning::from));
    patterns.extend(super::owned::missing_builds_warning(&endpoint, &policy));
    let reported_contexts =
        if figures.is_some() { crate::health::contexts::latest(session, id).await? } else { Vec::new() };
    let excused_updates = excused_updates(session, &policy).await?;
    let endpoint = reader.view(endpoint, &policy, routing, &backlog).await?;
    let unmatched = reader.problems.unmatched(id).iter().map(unmatched_scope);
    let others = [event_types, unrouted].into_iter().flatten().map(Warning::from);
    Ok(EndpointDetail {
        endpoint,
        windows,
        builds: figures.as_ref().map(|figures| figures.total),
        builds_by_repository: figures.map(|figures| figures.by_repository).unwrap_or_default(),
        reported_contexts,
        excused_updates,
        deployed_refs,
        now: BacklogView::new(backlog, alerts),
        warnings: invalid.map(Warning::from).into_iter().chain(unmatched).chain(others).chain(patterns).collect(),
    })
}

async fn excused_updates(session: &Session, policy: &BuildPolicy) -> Result<Vec<ExcusedUpdates>, AppError> {
    if !policy.expects_only_usual() {
        return Ok(Vec::new());
    }
    let excused = excuses::list(session, policy.endpoint_id).await?;
    let mut updates = Vec::from_iter(
        excused.into_iter().map(|(repository, keys)| ExcusedUpdates { repository, description: keys.describe() }),
    );

    for summary in records::with_accepted_contexts(session, policy.endpoint_id).await? {
        let description = describe_accepted(&summary.record.usual_ci().accepted);
        updates.push(ExcusedUpdates { repository: summary.repository, description });
    }
    updates.sort_by(|one, other| one.repository.cmp(&other.repository));
    Ok(updates)
}

/// Builds views from data that is read once for all endpoints.
struct Reader {
    /// The name of each repository that a scope has the id of, and whether it still exists.
    repositories: HashMap<String, (String, bool)>,
    problems: EndpointProblems,
    session: Session,
}

impl Reader {
    async fn new(app: &App, endpoints: &[Endpoint]) -> Result<Self, AppError> {
        let problems = EndpointProblems::read(app, endpoints).await?;
        // Taken last: holding one connection while waiting for another can exhaust the pool.
        let session = app.database.session().await?;
        Ok(Self { repositories: scopes::repository_names(&session, endpoints).await?, problems, session })
    }

    fn scope_names(&self, endpoint: &Endpoint) -> Vec<String> {
        let name_of = |id: &str| self.repositories.get(id);
        let name = |scope: &Selector| match scope {
            Selector::Pattern(glob) if glob == "*" && endpoint.purpose().duty.carries_alerts() => None,
            // The name of a deleted repository would claim that its successor is excluded.
            Selector::Exclusion(_) => {
                scope.text(|id| name_of(id).filter(|(_, exists)| *exists).map(|(name, _)| name.clone()))
            }
            _ => scope.text(|id| name_of(id).map(|(name, _)| name.clone())),
        };
        endpoint.scopes.iter().filter_map(name).collect()
    }

    async fn view(
        &self,
        endpoint: Endpoint,
        policy: &BuildPolicy,
        routing: Routing,
        backlog: &EndpointFacts,
    ) -> Result<EndpointView, AppError> {
        let repository = endpoint.aggregate_id.as_ref().and_then(|id| self.repositories.get(id));
        let mut unmatched = self.problems.unmatched(endpoint.endpoint_id).iter();
        let (last_error_at, last_error) = backlog.latest_error().unzip();
        let Assessment { health, problems } = self.problems.assess(&endpoint, backlog, routing.error.is_some());
        let known = endpoint.unknown_options.check().and(policy.unknown_options.check());
        let unknown_option = known.err().map(|error| error.to_string());
        Ok(EndpointView {
            filter: FilterView::from(&routing.filter),
            filter_options: routing.filter.options(),
            branches_and_tags_only: Format::parse(&endpoint.format).is_some_and(Format::is_rendered)
                && !routing.filter.refs.has_inclusions()
                && !endpoint.purpose().duty.carries_alerts(),
            template: routing.template.into(),
            repository: repository.filter(|(_, exists)| *exists).map(|(name, _)| name.clone()),
            repositories: self.scope_names(&endpoint),
            scope_warning: unmatched.find(|scope| !scope.has_other_matches).map(|scope| scope.problem.clone()),
            event_type_warning: warnings::event_type_warning(&self.session, &endpoint)
                .await?
                .map(|warning| warning.to_string()),
            health,
            problems,
            pending: backlog.pending,
            dead_letters: backlog.dead_letters,
            last_error: routing.error.or(unknown_option).or(last_error.map(Into::into)),
            last_error_at,
            as_of: self.problems.now,
            record: EndpointRecord::new(endpoint, policy),
        })
    }
}
