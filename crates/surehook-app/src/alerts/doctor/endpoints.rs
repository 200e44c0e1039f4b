//! Checks for endpoints that fail, are paused, are invalid, match nothing or have an expiring certificate, and that alerts can reach somebody.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use surehook_capture::routing::Routing;
use surehook_capture::routing::configure::relayed_events;
use surehook_core::model::alerts::problem::{Cause, Kind, Member, Problem};
use surehook_core::model::endpoints::filter::PushFilter;
use surehook_core::model::outcome::permit::EndpointAction;
use surehook_core::model::pushes::payload::PushEvent;
use surehook_outbox::model::client_identity::CertificateSummary;
use surehook_outbox::model::endpoint::{APPLICATION_TYPES, Endpoint};
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointBatch, EndpointColumns};
use surehook_outbox::store::operate::{DeliveryFilter, list_deliveries};
use surehook_runtime::{Database, DatabaseError, admission};
use surehook_store::endpoints::endpoint_checks;
use surehook_store::endpoints::scopes::{self, FormerName, UnmatchedEndpoint};
use surehook_store::repositories::departures::{self, Departure};
use uuid::Uuid;

use super::{Finding, owners};
use crate::alerts::members::{self, FAILING_MAX_S};
use crate::alerts::sql::diagnostics::Health;
use crate::alerts::sql::failures::{self, FailingEndpoint};
use crate::alerts::sql::pagers;
use crate::builds::sql::events::inspect_pushes;
use crate::endpoints::mismatches::{Mismatch, glob_aggregates, missing_branches};
use crate::endpoints::permission;
use crate::wording::count;
use crate::{App, AppError};

/// How long before its expiry a client certificate is reported.
const CERTIFICATE_NOTICE: SignedDuration = SignedDuration::from_hours(14 * 24);
/// The number of recent deliveries that are searched for a match of a suspect pattern.
const DELIVERIES_SEARCHED: i64 = 100;
/// Payloads read per query, to bound memory use.
const PAYLOAD_BATCH: usize = 10;

/// The results of examining the settings of all endpoints, a batch at a time.
#[derive(Default)]
struct Survey {
    findings: Vec<Finding>,
    unmatched: Vec<UnmatchedEndpoint>,
    /// Each with the id of the new repository.
    former_names: Vec<(Uuid, Finding)>,
    /// The repositories that an endpoint selects by their id.
    selected_repositories: BTreeSet<Uuid>,
    owned: BTreeSet<Uuid>,
    /// By the endpoint's name.
    disabled_at: BTreeMap<String, Timestamp>,
    /// Some filters could not be read.
    is_incomplete: bool,
}

pub(super) async fn check(app: &App, health: &Health) -> Result<Vec<Finding>, AppError> {
    let database = &app.database;
    let departed = departures::with_missed_pushes(&database.session().await?).await?;
    let mut survey = Survey::default();
    for batch in endpoint_lists::all_batches(database, false).await? {
        admission::transient(survey.add(database, &batch, &departed, health.now)).await?;
    }

    let mut findings = Vec::from_iter(owners::shared_failure(database).await?);
    findings.extend(unmatched(survey.unmatched, &survey.owned));
    for (successor_id, finding) in survey.former_names {
        if !survey.selected_repositories.contains(&successor_id) {
            findings.push(finding);
        }
    }
    findings.extend(survey.findings);
    if survey.is_incomplete {
        findings.push(Finding::unchecked(&[Kind::EndpointInvalid, Kind::EndpointUnmatched]));
    }

    let session = database.session().await?;
    let (owned, unowned): (Vec<_>, Vec<_>) =
        failures::failing(&session).await?.into_iter().partition(|endpoint| endpoint.purpose.audience.is_customer());
    let mut problems = Vec::from_iter(unowned.iter().map(failing));
    members::add(&session, &mut problems, Duration::MAX).await?;
    // These become notices, which need no members.
    problems.extend(owned.iter().map(failing));

    for name in &health.endpoints_paused {
        findings.push(paused(app, name, survey.disabled_at.get(name)).await);
    }
    if !pagers::has_alert_endpoint(&session).await? {
        problems.push(Problem::new(Kind::NoAlertEndpoint, "alerts", "", "no endpoint receives alerts"));
    }
    findings.extend(problems.into_iter().map(Finding::problem));
    Ok(findings)
}

impl Survey {
    async fn add(
        &mut self,
        database: &Database,
        batch: &EndpointBatch,
        departed: &[Departure],
        now: Timestamp,
    ) -> Result<(), AppError> {
        let all = batch.read(database, EndpointColumns::Subscription).await?;
        for endpoint in &all {
            if endpoint.purpose().audience.is_customer() {
                self.owned.insert(endpoint.endpoint_id);
            }
            if let Some(at) = endpoint.disabled_at {
                self.disabled_at.insert(endpoint.name.clone(), at);
            }
            self.selected_repositories.extend(scopes::repository_ids(endpoint));
        }

        let empty = scopes::unmatched(&database.session().await?, &all).await?;
        // An endpoint that matches nothing at all has an alert already.
        let is_reported =
            |id| empty.iter().any(|scope| scope.endpoint_id == id && scope.expects_pushes && !scope.has_other_matches);
        let departed = departed.iter().filter(|departure| !is_reported(departure.endpoint_id));
        self.findings.extend(departed.filter_map(|departure| renamed(departure, &all)));
        self.unmatched.extend(empty);

        let former_names = scopes::former_names(&database.session().await?, &all).await?;
        self.former_names.extend(former_names.into_iter().map(|found| (found.successor_id, former_name(found))));
        self.findings
            .extend(all.iter().filter_map(|endpoint| expiring_certificate(endpoint, now)).map(Finding::problem));

        match settings(database, &all).await {
            // The check of secrets reports those that cannot be decrypted.
            Err(DatabaseError::Unsuitable(_)) => self.is_incomplete = true,
            found => self.findings.extend(found?),
        }
        Ok(())
    }
}

/// The problems of filters, and notices about the settings of other endpoints that match nothing.
async fn settings(database: &Database, all: &[Endpoint]) -> Result<Vec<Finding>, DatabaseError> {
    let ids = Vec::from_iter(all.iter().map(|endpoint| endpoint.endpoint_id));
    let routings = Routing::load_many(&database.session().await?, &ids).await?;
    let reported = filters(database, all, &routings).await?;
    let session = database.session().await?;
    let mut found = missing_branches(&session, &Vec::from_iter(all.iter().zip(&routings))).await?;
    found.extend(glob_aggregates(&session, all).await?);
    let names = BTreeMap::from_iter(all.iter().map(|endpoint| (endpoint.endpoint_id, endpoint.name.as_str())));
    let notice = |mismatch: Mismatch| {
        let name = *names.get(&mismatch.endpoint_id)?;
        let details = format!("endpoint {name} {}", mismatch.problem);
        let problem = Problem::new(Kind::EndpointUnused, mismatch.endpoint_id, name, details);
        let advice = format!("{}\nTo change it, add that option to: surehook endpoint set {name}", mismatch.advice);
        let is_reported = reported.iter().any(|other| other.subject == problem.subject);
        (!is_reported).then(|| Finding::problem(problem).with_advice(advice))
    };
    let notices = Vec::from_iter(found.into_iter().filter_map(notice));
    Ok(reported.into_iter().map(Finding::problem).chain(notices).collect())
}

fn former_name(FormerName { endpoint, former, current, .. }: FormerName<'_>) -> Finding {
    let name = endpoint.name.as_str();
    let details = format!(
        "endpoint {name} receives no pushes to the new repository {former}: it follows the earlier one, now named {current}"
    );
    let advice = format!(
        "Subscribe it to the new repository with: surehook endpoint set {name} --repo {former}\n\
         Or keep it with the earlier one: surehook endpoint set {name} --repo {current}\n\
         Repeat --repo for each other scope to keep."
    );
    let subject = format!("{}:{former}", endpoint.endpoint_id);
    Finding::problem(Problem::new(Kind::EndpointUnmatched, subject, name, details)).with_advice(advice)
}

fn renamed(departure: &Departure, endpoints: &[Endpoint]) -> Option<Finding> {
    let Departure { endpoint_id, repositories, name: repository, former_name, renamed_at } = departure;
    let endpoint = endpoints.iter().find(|endpoint| endpoint.endpoint_id == *endpoint_id)?;
    let name = endpoint.name.as_str();
    let others = match repositories - 1 {
        0 => String::new(),
        others => format!("; this also affects {}", count(others, "other repository", "other repositories")),
    };
    let details = format!(
        "endpoint {name} misses the pushes to {repository}, which left its scopes when {former_name} was renamed at {renamed_at:.0}{others}"
    );
    let advice = format!(
        "Add the repository, or confirm the current scopes by setting them again: surehook endpoint set {name} --repo REPO\n\
         Repeat --repo for each scope to keep."
    );
    let problem = Problem::new(Kind::EndpointUnmatched, format!("{endpoint_id}:(renamed)"), name, details);
    scopes::takes_pushes(endpoint.event_types.as_deref()).then(|| Finding::problem(problem).with_advice(advice))
}

fn expiring_certificate(endpoint: &Endpoint, now: Timestamp) -> Option<Problem> {
    let expires_at = CertificateSummary::of(&endpoint.client_identity.as_ref()?.certificate)?.expires_at;
    let name = endpoint.name.as_str();
    let (verb, cause) =
        if expires_at < now { ("expired", Cause::CertificateExpired) } else { ("expires", Cause::Unspecified) };
    let details = format!("the client certificate of endpoint {name} {verb} at {expires_at}");
    (expires_at < now + CERTIFICATE_NOTICE)
        .then(|| Problem::new(Kind::ClientCertificateExpiring, endpoint.endpoint_id, name, details).with_cause(cause))
}

/// Finds the filters that cannot be read, and those that no longer select the pushes that they used to.
async fn filters(
    database: &Database,
    endpoints: &[Endpoint],
    routings: &[Routing],
) -> Result<Vec<Problem>, DatabaseError> {
    let session = database.session().await?;
    let mut problems = Vec::new();
    let mut void = Vec::new();
    let mut doubtful = Vec::new();
    let mut named = Vec::new();

    for (endpoint, routing) in endpoints.iter().zip(routings) {
        if let Some(error) = &routing.error {
            let details = format!("endpoint {} receives no pushes: {error}", endpoint.name);
            problems.push(Problem::new(Kind::EndpointInvalid, endpoint.endpoint_id, endpoint.name.as_str(), details));
        } else if relayed_events(endpoint).is_some() && !scopes::takes_pushes(endpoint.event_types.as_deref()) {
            // It expects no pushes.
        } else if routing.filter.selects_nothing() || excludes_pushes(endpoint).is_some() {
            void.push(endpoint.endpoint_id);
        } else {
            doubtful.extend(routing.filter.is_misspelled(&[]).then_some(endpoint.endpoint_id));
            named.push((endpoint, routing.filter.refs.named_branches()));
        }
    }

    named.retain(|(_, branches)| !branches.is_empty());
    let branchless = scopes::without_branches(&session, &named).await?;
    let was_push = scopes::last_event_was_push(&session, &[&void[..], &doubtful[..], &branchless[..]].concat()).await?;
    drop(session);

    for (endpoint, routing) in endpoints.iter().zip(routings) {
        let id = endpoint.endpoint_id;
        let name = endpoint.name.as_str();
        let cause = if was_push.get(&id) != Some(&true) || is_for_application(database, endpoint).await? {
            continue;
        } else if void.contains(&id) {
            "can never select a push"
        } else if branchless.contains(&id) {
            "names no branch that exists"
        } else if is_misspelled(database, endpoint, &routing.filter).await? {
            "seems to be in another tool's syntax, and matches none of its recent pushes"
        } else {
            continue;
        };
        let options = excludes_pushes(endpoint).unwrap_or_else(|| routing.filter.options().join(" "));
        let details = format!("the filter of endpoint {name} {cause}: {options}");
        problems.push(Problem::new(Kind::EndpointUnmatched, id, name, details));
    }
    Ok(problems)
}

/// Whether it takes only events that an application publishes. Its last delivery may still be a push from before that choice.
async fn is_for_application(database: &Database, endpoint: &Endpoint) -> Result<bool, DatabaseError> {
    let types = endpoint.event_types.as_deref();
    if scopes::takes_pushes(types) {
        return Ok(false);
    }
    let names_all = types.is_some_and(|types| types.iter().any(|name| name == APPLICATION_TYPES));
    Ok(names_all || endpoint_checks::has_application_events(&database.session().await?, types).await?)
}

/// A suspect pattern such as `origin/*` may be meant literally. A delivered push that it selects shows that it is.
async fn is_misspelled(database: &Database, endpoint: &Endpoint, filter: &PushFilter) -> Result<bool, DatabaseError> {
    let recent = DeliveryFilter {
        endpoint_id: Some(endpoint.endpoint_id),
        limit: DELIVERIES_SEARCHED,
        ..DeliveryFilter::default()
    };
    let event_ids = Vec::from_iter(list_deliveries(database, &recent).await?.iter().map(|delivery| delivery.event_id));
    for batch in event_ids.chunks(PAYLOAD_BATCH) {
        let mut pushes: Vec<PushEvent> = Vec::new();
        inspect_pushes(database, batch, |_, _, push| pushes.push(push)).await?;
        if !filter.is_misspelled(&pushes) {
            return Ok(false);
        }
    }
    // Once its deliveries have expired, a success under the current settings is the only evidence left.
    Ok(!event_ids.is_empty() || endpoint.last_success_at < Some(endpoint.updated_at))
}

/// The option that keeps every push from an endpoint, other than an alert endpoint.
fn excludes_pushes(endpoint: &Endpoint) -> Option<String> {
    if endpoint.purpose().duty.carries_alerts() {
        return None;
    }
    let types = endpoint.event_types.as_deref().filter(|types| !scopes::takes_pushes(Some(*types)));
    let aggregate = endpoint.aggregate_id.as_ref().filter(|id| id.parse::<Uuid>().is_err());
    let option = types.map(|types| format!("--event-type {}", types.join(" --event-type ")));
    option.or(aggregate.map(|id| format!("--aggregate {id}")))
}

async fn paused(app: &App, name: &str, disabled_at: Option<&Timestamp>) -> Finding {
    let details = match disabled_at {
        Some(at) => format!("{name} was disabled at {at:.0}"),
        None => format!("{name} is paused"),
    };
    let finding = Finding::problem(Problem::new(Kind::EndpointPaused, name, name, details));
    match admission::transient(permission::refusal(app, name, EndpointAction::RESUME)).await {
        Ok(Some(refusal)) => finding.with_advice(AppError::from(refusal).with_hint().to_string()),
        // Another check reports settings that cannot be decrypted, which must not hide the findings of this one.
        Ok(None) | Err(_) => finding,
    }
}

fn failing(endpoint: &FailingEndpoint) -> Problem {
    let FailingEndpoint { endpoint_id, name, is_paused, is_dead, .. } = endpoint;
    let state = match endpoint.status {
        _ if *is_paused => "is paused".to_owned(),
        Some(status) => format!("responds with HTTP {status}"),
        None => "fails without an HTTP response".to_owned(),
    };
    let has_lasted = endpoint.failing_s.is_some_and(|failing_s| failing_s >= FAILING_MAX_S);
    let (kind, details, is_certain) = if endpoint.purpose.duty.carries_alerts() {
        (Kind::AlertEndpointFailing, format!("alert endpoint {name} {state}"), has_lasted || *is_paused || *is_dead)
    } else {
        // An open circuit and dead letters have their own alerts.
        (Kind::EndpointFailing, format!("endpoint {name} {state}"), has_lasted && !endpoint.is_circuit_open)
    };
    Problem { is_tentative: !is_certain, ..Problem::new(kind, endpoint_id, name, details) }
}

/// The endpoints that lost the same repository or group share one alert, unless they have an owner.
fn unmatched(endpoints: Vec<UnmatchedEndpoint>, owned: &BTreeSet<Uuid>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut by_scope = BTreeMap::new();
    for endpoint in endpoints {
        if endpoint.expects_pushes && !owned.contains(&endpoint.endpoint_id) {
            let member = Member::new(endpoint.endpoint_id, &endpoint.name);
            by_scope.entry(endpoint.scope.clone()).or_insert((endpoint, Vec::new())).1.push(member);
        } else {
            let kind = if endpoint.expects_pushes { Kind::EndpointUnmatched } else { Kind::EndpointUnused };
            let problem = Problem::new(kind, endpoint.endpoint_id, endpoint.name, endpoint.problem);
            findings.push(Finding::problem(problem).with_advice(endpoint.advice));
        }
    }

    findings.extend(by_scope.into_iter().map(|(scope, (first, members))| {
        let details = match members.len() - 1 {
            0 => first.problem,
            others => {
                format!("{}; this also affects {}", first.problem, count(others, "other endpoint", "other endpoints"))
            }
        };
        let problem = Problem::new(Kind::EndpointUnmatched, scope, first.name, details).with_members(members);
        Finding::problem(problem).with_advice(first.advice)
    }));
    findings
}
