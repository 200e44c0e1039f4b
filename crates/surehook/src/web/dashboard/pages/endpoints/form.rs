//! The form that adds or edits an endpoint.

use maud::{Markup, html};

use super::values;
use crate::app::mask::Mask;
use crate::app::{AppError, PageRequest, endpoints, repositories};
use crate::web::dashboard::pages::{PageResult, Params, Screen, Visit, links};
use crate::web::dashboard::ui::{self, Field};

const SUGGESTIONS_MAX: u32 = 500;
const PUSH_FORMATS: &[(&str, &str)] = &[
    ("", "surehook"),
    ("github", "GitHub"),
    ("gitea", "Gitea"),
    ("gitlab", "GitLab"),
    ("slack", "Slack"),
    ("template", "Custom template"),
];
const ALERT_FORMATS: &[(&str, &str)] =
    &[("", "surehook"), ("slack", "Slack"), ("pagerduty", "PagerDuty"), ("template", "Custom template")];
const ON_DEAD: &[(&str, &str)] = &[("skip", "Continue with the next webhook"), ("block", "Wait for an operator")];
const CONFLICT: &[(&str, &str)] =
    &[("auto", "Delivered, if it can be a duplicate"), ("success", "Delivered"), ("strike", "Rejected")];

pub(super) async fn add(visit: Visit) -> PageResult {
    let scopes = scopes(&visit).await?;
    let is_for_alerts = visit.params().has("alerts");
    let (formats, secret_hint) = if is_for_alerts {
        (ALERT_FORMATS, "Leave empty to generate one. For PagerDuty, enter the routing key and no URL.")
    } else {
        (PUSH_FORMATS, "Leave empty to generate one.")
    };
    let blank = Params::default();
    let fields = html! {
        (ui::card("Receiver", html! {
            div.fields {
                (Field::new("name", "Name").example("jenkins").required().input(""))
                (Field::new("format", "Payload format").hint("Most CI servers accept GitHub's.").select("", formats))
            }
            @if !is_for_alerts { (repository(visit.params(), &scopes)) }
            (receiver(&blank, secret_hint, !is_for_alerts))
        }))
        @if !is_for_alerts { (filters(&blank)) }
        (request(&blank, true))
        (retries(&blank))
        div.row { button.primary { "Add endpoint" } a.button.quiet href="endpoints" { "Cancel" } }
    };
    let path = if is_for_alerts { "add-endpoint?alerts=on" } else { "add-endpoint" };
    Ok(Screen::new("Add an endpoint").parent("endpoints", "Endpoints").show(html! {
        div.row { (visit.tabs("alerts", &[("", "For pushes"), ("on", "For alerts")])) }
        div.narrow { (visit.form(path, fields)) }
    }))
}

pub(super) async fn edit(visit: Visit) -> PageResult {
    let endpoint = endpoints::show(visit.admin()?, visit.params().text("id")).await?.endpoint.masked(Mask::Hide);
    let (name, path) = (&endpoint.record.name, links::endpoint(endpoint.record.endpoint_id));
    let (values, scopes) = (values::of_endpoint(&endpoint), scopes(&visit).await?);
    let is_for_alerts = endpoint.repository.is_none() && endpoint.scope() == "alerts";
    let fields = html! {
        input type="hidden" name="original" value=(values.encode());
        (ui::card("Receiver", html! {
            div hidden[is_for_alerts] { (repository(&values, &scopes)) }
            (receiver(&values, "Leave empty to keep the current one.", true))
        }))
        div hidden[is_for_alerts] { (filters(&values)) }
        (request(&values, endpoint.record.format == "template"))
        (retries(&values))
        div.row { button.primary { "Save changes" } a.button.quiet href=(visit.back()) { "Cancel" } }
    };
    let question = format!("Remove {name} and cancel its pending deliveries? This cannot be undone.");
    let screen = Screen::new(format!("Edit {name}")).parent(&path, name).actions(visit.danger_button(
        &format!("{path}/remove"),
        "Remove endpoint",
        &question,
    ));
    Ok(screen.show(html! { div.narrow { (visit.form(&format!("{path}/edit"), fields)) } }))
}

/// Suggestions for the repository field.
async fn scopes(visit: &Visit) -> Result<Vec<String>, AppError> {
    let found = repositories::list(visit.admin()?, PageRequest::first(SUGGESTIONS_MAX)).await?;
    Ok(["*".to_owned()].into_iter().chain(found.items.into_iter().map(|repository| repository.name)).collect())
}

fn repository(values: &Params, scopes: &[String]) -> Markup {
    let field = Field::new("repository", "Repository").hint("A name, a group such as team/*, or * for all.");
    field.required().suggest(scopes).input(values.text("repository"))
}

fn receiver(values: &Params, secret_hint: &str, needs_url: bool) -> Markup {
    let url = Field::new("url", "URL").example("https://ci.example.com/github-webhook/");
    let url = if needs_url { url.required() } else { url };
    let private = Field::new("allow_private", "Allow private addresses")
        .hint("For a receiver on this machine or on your own network.");
    html! {
        (url.input(values.text("url")))
        (private.checkbox(values.has("allow_private")))
        // Not a password field, which a browser would fill with the saved access token.
        (Field::new("secret", "Signing secret").hint(secret_hint).input(""))
    }
}

fn filters(values: &Params) -> Markup {
    let globs = |name, label, example| Field::new(name, label).example(example).textarea(values.text(name));
    let types = Field::new("event_types", "Event types").hint("One per line, such as push, create and delete.");
    let fields = html! {
        p.muted { "Enter one glob per line. A leading ! excludes." }
        div.fields {
            (globs("branches", "Branches", "release/*"))
            (globs("tags", "Tags", "v*"))
            (globs("paths", "Changed paths", "!docs/**"))
            (globs("refs", "Other refs", "refs/changes/**"))
        }
        (types.textarea(values.text("event_types")))
        (Field::new("skip_ci", "Ignore pushes marked [skip ci]").checkbox(values.has("skip_ci")))
    };
    ui::collapsed("Filters", fields)
}

fn request(values: &Params, has_template: bool) -> Markup {
    let headers =
        Field::new("headers", "Headers").example("Name: value").hint("One per line. *** keeps a stored value.");
    let template = Field::new("body_template", "Body template").hint("Jinja, for the custom template format.");
    let certificates = Field::new("ca_certificates", "CA certificates")
        .hint("PEM, for a private authority. Leave empty for no change.");
    let fields = html! {
        (headers.textarea(values.text("headers")))
        @if has_template {
            (template.textarea(values.text("body_template")))
            (Field::new("content_type", "Content type").example("application/json").input(values.text("content_type")))
        }
        (certificates.textarea(""))
    };
    ui::collapsed("Request", fields)
}

fn retries(values: &Params) -> Markup {
    let attempts = Field::new("max_attempts", "Rejection limit").hint("Error responses before dead-lettering.");
    let timeout = Field::new("timeout_ms", "Timeout in milliseconds").hint("Leave empty to adapt to the receiver.");
    let unordered =
        Field::new("unordered", "Deliver in any order").hint("A failing webhook does not delay later ones.");
    let fields = html! {
        div.fields {
            (attempts.number(values.text("max_attempts")))
            (timeout.number(values.text("timeout_ms")))
            (Field::new("on_dead", "After a dead letter").select(values.text("on_dead"), ON_DEAD))
            (Field::new("conflict", "HTTP 409 means").select(values.text("conflict"), CONFLICT))
        }
        (unordered.checkbox(values.has("unordered")))
    };
    ui::collapsed("Retries and order", fields)
}
