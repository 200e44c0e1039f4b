//! Checks that a request's body and headers describe its event, in the endpoint's format.

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};
use surehook_testkit::receiver::Request;

use super::Fault;
use super::timeline::GRACE;
use crate::request_audit::profiles::{ALERT_TYPE, Format, ORDER_TYPE};
use crate::request_audit::record::{Content, Endpoint, Event};

/// Headers that only some formats send.
const FORMAT_HEADERS: [&str; 4] = ["x-github-event", "x-gitea-event", "x-gitlab-event", "x-gitlab-webhook-uuid"];

pub(super) fn examine(endpoint: &Endpoint, event: &Event, request: &Request) -> Vec<(Fault, String)> {
    let mut faults = Vec::new();
    if !has_right_body(endpoint, event, request) {
        faults.push((Fault::WrongBody, format!("it does not describe {}", event.mark)));
    }
    if request.method != "POST" {
        faults.push((Fault::WrongHeader, format!("the method is {}", request.method)));
    }

    let expected = expected_headers(endpoint.profile.format, event, request.header("x-webhook-id").unwrap_or("an id"));
    for (name, value) in &expected {
        let found = request.header(name).map(|text| percent_decode_str(text).decode_utf8_lossy());
        if found.as_deref() != Some(value) {
            faults.push((Fault::WrongHeader, format!("{name} is {found:?} instead of {value}")));
        }
    }
    for name in FORMAT_HEADERS {
        if request.header(name).is_some() && expected.iter().all(|(wanted, _)| *wanted != name) {
            faults.push((Fault::WrongHeader, format!("{name} belongs to another format")));
        }
    }
    faults
}

/// Whether this is one of surehook's own alerts for PagerDuty.
pub(super) fn is_real_alert(request: &Request) -> bool {
    json_body(request)["dedup_key"].as_str().is_some_and(|key| key.starts_with("surehook:"))
}

/// The index of the first version whose body template gives this body.
pub(super) fn template_version(endpoint: &Endpoint, event: &Event, request: &Request) -> Option<usize> {
    (0..endpoint.versions.len()).find(|version| is_rendered_by(endpoint, *version, event, request))
}

/// The body without PagerDuty's routing key, which is the endpoint's current secret.
pub(super) fn stable_body(format: Format, request: &Request) -> Vec<u8> {
    let mut body = json_body(request);
    match body.as_object_mut() {
        Some(fields) if format == Format::Pagerduty => {
            fields.remove("routing_key");
            body.to_string().into_bytes()
        }
        _ => request.body.to_vec(),
    }
}

fn has_right_body(endpoint: &Endpoint, event: &Event, request: &Request) -> bool {
    let format = endpoint.profile.format;
    if endpoint.profile.has_body_template() {
        return has_templated_body(endpoint, event, request);
    }
    let body: Value = serde_json::from_slice(&stable_body(format, request)).unwrap_or_default();
    let Content::Push { branch, before, after } = &event.content else { return body == event.payload() };

    if format == Format::Slack {
        let text = body["text"].as_str().unwrap_or_default();
        return [&event.aggregate, branch, &after[..8]].iter().all(|part| text.contains(part));
    }
    // The second field is one that no other format has.
    let (repository, own_field) = match format {
        Format::Github => (&body["repository"]["full_name"], "compare"),
        Format::Gitea => (&body["repository"]["full_name"], "compare_url"),
        Format::Gitlab => (&body["project"]["path_with_namespace"], "object_kind"),
        _ => (&body["repository"]["name"], "sequence"),
    };
    let found = json!([repository, body["ref"], body["before"], body["after"], body["commits"][0]["id"]]);
    found == json!([event.aggregate, format!("refs/heads/{branch}"), before, after, after])
        && !body[own_field].is_null()
}

/// A pending delivery keeps its body, so any template will do that was in force between the event and the arrival.
fn has_templated_body(endpoint: &Endpoint, event: &Event, request: &Request) -> bool {
    let versions = &endpoint.versions;
    (0..versions.len()).any(|index| {
        let was_replaced = versions.get(index + 1).is_some_and(|next| next.command.returned + GRACE < event.started);
        let existed = versions[index].command.started <= request.arrived;
        existed && !was_replaced && is_rendered_by(endpoint, index, event, request)
    })
}

fn is_rendered_by(endpoint: &Endpoint, version: usize, event: &Event, request: &Request) -> bool {
    let template = endpoint.versions[version].settings.body_template.as_ref();
    template.and_then(|template| template.body(event)).is_some_and(|body| body == request.body)
}

fn expected_headers(format: Format, event: &Event, id: &str) -> Vec<(&'static str, String)> {
    let mut headers = vec![("content-type", "application/json"), ("webhook-id", id)];
    headers.extend(match format {
        Format::Github => vec![("x-github-event", "push"), ("x-github-delivery", id)],
        Format::Gitea => vec![("x-github-event", "push"), ("x-gitea-event", "push"), ("x-gitea-delivery", id)],
        Format::Gitlab => vec![("x-gitlab-event", "Push Hook"), ("x-gitlab-webhook-uuid", id), ("idempotency-key", id)],
        _ => Vec::new(),
    });
    let mut headers = Vec::from_iter(headers.into_iter().map(|(name, value)| (name, value.to_owned())));

    match &event.content {
        Content::Push { .. } => headers.push(("x-event-type", "RepositoryPushed".into())),
        Content::Alert => headers.push(("x-event-type", ALERT_TYPE.into())),
        Content::Order { event_id, .. } => {
            headers.push(("x-event-type", ORDER_TYPE.into()));
            headers.push(("x-event-id", event_id.to_string()));
            headers.push(("x-aggregate-id", event.aggregate.clone()));
        }
    }
    headers
}

fn json_body(request: &Request) -> Value {
    serde_json::from_slice(&request.body).unwrap_or_default()
}
