//! The errors and warnings for the option `send`.

use surehook_capture::payload::formats::Format;
use surehook_capture::payload::relayed::Relayed;
use surehook_core::model::builds::BuildPolicy;
use surehook_core::model::builds::demand::ExpectedPullRequests;
use surehook_core::model::forges::ForgeKind;
use surehook_core::model::message::{Part, Setting, Warning, WarningCode};
use surehook_core::{manual, message};
use surehook_outbox::model::endpoint::{Endpoint, NATIVE};
use surehook_outbox::model::send_mode::SendMode;
use surehook_runtime::Sql;
use surehook_store::endpoints::routes;
use surehook_store::endpoints::scopes::{repository_ids, takes_pushes};
use surehook_store::forges::relay;

use super::{EndpointPatch, alert_only, receiver_needs_secret};
use crate::AppError;

/// The hosted repositories that an endpoint names although it sends nothing. No forge starts their builds either.
pub(crate) async fn unserved_repositories(client: &impl Sql, endpoint: &Endpoint) -> Result<Vec<String>, AppError> {
    if !endpoint.purpose().duty.sends_nothing() {
        return Ok(Vec::new());
    }
    let named: Vec<_> = repository_ids(endpoint).collect();
    Ok(routes::hosted_names(client, &named).await?)
}

/// Refuses an endpoint that gains one of its [`unserved_repositories`]. It keeps the `stored` ones.
pub(crate) fn require_served(unserved: &[String], stored: &[String]) -> Result<(), AppError> {
    let Some(name) = unserved.iter().find(|name| !stored.contains(name)) else { return Ok(()) };
    let problem = format!(
        "surehook hosts {name}, so no forge sends its webhooks, and an endpoint that only alerts would start no build."
    );
    let always = Part::Value(Setting::Send, SendMode::Always.as_str().into());
    let glob = format!(". If something else starts its builds, select it with a glob, such as {{{name}}}.");
    Err(AppError::invalid(problem).about(Setting::Send).hint(message!["Use ", always, " with ", Setting::Url, glob]))
}

/// Warns about a new endpoint that has no URL yet, and whose format will not suit a forge's CI server.
pub(super) async fn format_warning(client: &impl Sql, endpoint: &Endpoint) -> Result<Option<Warning>, AppError> {
    if !endpoint.url.is_empty() || endpoint.format != NATIVE {
        return Ok(None);
    }
    for kind in ForgeKind::ALL {
        if relay::has_connection(client, kind.as_str()).await? {
            let advice = message![
                "This endpoint covers only pushes, and its format cannot be changed. To cover pull requests, or to send \
                 the forge's webhooks later, add it with ",
                Part::Value(Setting::Format, kind.as_str().into()),
                " and select them with ",
                Setting::EventTypes,
                "."
            ];
            return Ok(Some(advice.into()));
        }
    }
    Ok(None)
}

/// Warns about a new endpoint that only alerts, and expects builds of the pull requests that it does not select.
pub(super) fn pull_request_warning(endpoint: &Endpoint, policy: &BuildPolicy) -> Option<Warning> {
    let Format::Forge(kind) = Format::parse(&endpoint.format)? else { return None };
    let is_selected = selects_pull_requests(endpoint);
    if is_selected || !endpoint.url.is_empty() || policy.expect_pull_requests == ExpectedPullRequests::None {
        return None;
    }
    let types = Part::List(Setting::EventTypes, alert_only::event_types(kind));
    let problem =
        format!("Endpoint {} does not watch pull requests. Unless another endpoint does, use ", endpoint.name);
    Some(message![problem, types, "."].into())
}

/// Warns about an endpoint that rescues both pushes and pull requests, if it did not `before`.
///
/// It accepts a pull request's build for the branch, because many CI servers build only the pull request.
pub(super) fn shared_build_warning(before: Option<&Endpoint>, endpoint: &Endpoint) -> Option<Warning> {
    if !rescues_both_kinds(endpoint) || before.is_some_and(rescues_both_kinds) {
        return None;
    }
    let problem = format!(
        "Endpoint {} gets pushes and pull requests, so a pull request's build can hide the lost build of its branch. \
         If the CI builds both, give each its own endpoint. See {}.",
        endpoint.name,
        manual::page("docs/guides/forges.md")
    );
    Some(problem.into())
}

fn rescues_both_kinds(endpoint: &Endpoint) -> bool {
    endpoint.purpose().duty.rescues()
        && selects_pull_requests(endpoint)
        && takes_pushes(endpoint.event_types.as_deref())
}

fn selects_pull_requests(endpoint: &Endpoint) -> bool {
    let Some(Format::Forge(kind)) = Format::parse(&endpoint.format) else { return false };
    endpoint.event_types.iter().flatten().any(|name| name == Relayed::pull_request(kind).name)
}

/// Warns about a change that gives an endpoint its first URL. The secret stays, because the receiver may have it.
pub(super) fn first_url_warnings(stored: &Endpoint, change: &EndpointPatch) -> Vec<Warning> {
    let mut warnings = Vec::new();
    if !stored.url.is_empty() || change.url.as_deref().is_none_or(str::is_empty) {
        return warnings;
    }
    if change.secret.is_none() && receiver_needs_secret(&stored.format) {
        let message = message![
            "Unless you gave this endpoint a secret, it signs with a generated one that the receiver does not know. \
             Enter the secret of the CI server's webhook with ",
            Setting::Secret,
            "."
        ];
        warnings.push(Warning { code: WarningCode::UnshownSecret, message });
    }
    if change.send.is_none() {
        let if_missing = Part::Value(Setting::Send, SendMode::IfMissing.as_str().into());
        warnings.push(message!["The endpoint still only alerts. To send lost webhooks, use ", if_missing, "."].into());
    }
    warnings
}
