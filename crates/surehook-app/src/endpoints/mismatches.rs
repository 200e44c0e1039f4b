//! Finds the settings of endpoints that match nothing that exists: a missing branch, or a glob as an aggregate's id.

use surehook_capture::routing::Routing;
use surehook_core::message;
use surehook_core::model::message::{Message, Part, Setting};
use surehook_outbox::model::endpoint::{Endpoint, EndpointState};
use surehook_outbox::model::scope::Selector;
use surehook_runtime::{DatabaseError, Sql};
use surehook_store::endpoints::endpoint_checks::recent_aggregates;
use surehook_store::endpoints::{branches, scopes};
use uuid::Uuid;

/// A setting that is valid, and may match later, but is more probably a mistake.
pub(crate) struct Mismatch {
    pub(crate) endpoint_id: Uuid,
    /// The rest of a sentence whose subject is the endpoint; no final period.
    pub(crate) problem: String,
    pub(crate) advice: Message,
}

impl From<Mismatch> for Message {
    fn from(mismatch: Mismatch) -> Self {
        message![format!("The endpoint {}. ", mismatch.problem), mismatch.advice]
    }
}

/// The endpoints that select branches by name, none of which exists. One that exists is enough, because `main` and
/// `master` are often given together.
pub(crate) async fn missing_branches(
    session: &impl Sql,
    endpoints: &[(&Endpoint, &Routing)],
) -> Result<Vec<Mismatch>, DatabaseError> {
    let mut named = Vec::new();
    for (endpoint, routing) in endpoints {
        let names = routing.filter.refs.literal_branches();
        let takes_pushes = scopes::takes_pushes(endpoint.event_types.as_deref());
        if takes_pushes && !names.is_empty() && endpoint.state != EndpointState::Removed {
            named.push((*endpoint, names));
        }
    }
    let others = branches::with_other_branches(session, &named).await?;
    let mut found = Vec::new();
    for (endpoint, names) in &named {
        let Some(other) = others.get(&endpoint.endpoint_id) else { continue };
        let names = Vec::from_iter(names.iter().filter(|name| !name.ends_with('/')).map(|name| short_name(name)));
        let noun = if names.len() == 1 { "branch" } else { "branches" };
        let suggestion = Part::List(Setting::Branches, vec![short_name(other).to_owned()]);
        found.push(Mismatch {
            endpoint_id: endpoint.endpoint_id,
            problem: format!("selects the {noun} {}, which none of its repositories has", names.join(" and ")),
            advice: message!["Unless you will push it later, select a branch that exists, such as ", suggestion, "."],
        });
    }
    Ok(found)
}

/// The endpoints whose aggregate id looks like a glob, unless an event with that very id has reached them.
pub(crate) async fn glob_aggregates(
    session: &impl Sql,
    endpoints: &[Endpoint],
) -> Result<Vec<Mismatch>, DatabaseError> {
    let mut found = Vec::new();
    for endpoint in endpoints.iter().filter(|endpoint| endpoint.state != EndpointState::Removed) {
        let Some(id) = endpoint.aggregate_id.as_ref().filter(|id| Selector::resembles_glob(id)) else {
            continue;
        };
        if recent_aggregates(session, &[endpoint.endpoint_id]).await?.iter().any(|(_, received)| received == id) {
            continue;
        }
        let glob = Part::List(Setting::Repositories, vec![id.clone()]);
        found.push(Mismatch {
            endpoint_id: endpoint.endpoint_id,
            problem: format!("receives only the aggregate whose id is exactly {id:?}"),
            advice: message!["For a glob, use ", glob, " instead of ", Setting::AggregateId, "."],
        });
    }
    Ok(found)
}

fn short_name(branch: &str) -> &str {
    branch.strip_prefix("refs/heads/").unwrap_or(branch)
}
