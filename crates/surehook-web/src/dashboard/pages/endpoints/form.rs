//! The form that adds or edits an endpoint.

use maud::html;
use surehook_app::mask::Mask;
use surehook_app::repositories::RepositoryQuery;
use surehook_app::{AppError, PageRequest, endpoints, repositories};

use super::fields::{self, builds, filters, receiver, repository, request, retries};
use crate::dashboard::pages::{PageResult, Params, Screen, Visit, links};
use crate::dashboard::ui::{self, Field};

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
        @if !is_for_alerts { (filters(&blank)) (builds(&blank)) }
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
    let name = &endpoint.record.name;
    let path = links::endpoint(endpoint.record.endpoint_id);
    let values = fields::values(&endpoint);
    let scopes = scopes(&visit).await?;
    let is_for_alerts = endpoint.is_for_alerts();
    let fields = html! {
        input type="hidden" name="original" value=(values.encode());
        (ui::card("Receiver", html! {
            div hidden[is_for_alerts] { (repository(&values, &scopes)) }
            (receiver(&values, "Leave empty to keep the current one.", true))
        }))
        div hidden[is_for_alerts] { (filters(&values)) (builds(&values)) }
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
    let found =
        repositories::list(visit.admin()?, RepositoryQuery::default(), PageRequest::first(SUGGESTIONS_MAX)).await?;
    Ok(["*".to_owned()].into_iter().chain(found.items.into_iter().map(|repository| repository.name)).collect())
}
