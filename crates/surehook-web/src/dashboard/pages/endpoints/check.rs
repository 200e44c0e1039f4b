//! Shows how an endpoint's expected status compares with existing builds.

use maud::{Html, html};
use surehook_app::endpoints::{self, EndpointRecord};
use surehook_app::{App, builds};

use crate::dashboard::pages::{PageResult, Screen, Visit, links};
use crate::dashboard::ui;

pub(super) async fn show(visit: Visit) -> PageResult {
    let app = visit.admin()?;
    let record = endpoints::show(app, visit.params().text("id")).await?.endpoint.record;
    let report = report(app, &record).await;
    Ok(Screen::new("Check result").parent(&links::endpoint(record.endpoint_id), &record.name).show(report))
}

/// Runs the check. Empty if the endpoint expects no status, and only a warning if the check fails.
pub(super) async fn report(app: &App, endpoint: &EndpointRecord) -> Html {
    if endpoint.options.expect_status.is_none() {
        return html! {};
    }
    let check = match Box::pin(builds::check(app, &endpoint.name)).await {
        Ok(check) => check,
        Err(error) => return ui::warnings(&[format!("The expected status was not checked: {error}")]),
    };
    let path = links::endpoint(endpoint.endpoint_id);
    let edit = links::with_query(&format!("{path}/edit"), [("back", path.as_str())]);
    let content = html! {
        p { (check.summary()) }
        dl.facts {
            @for (label, lines) in check.rows() {
                dt { (ui::label(label)) }
                dd data-key=(label) {
                    @for line in &lines {
                        div {
                            @if let Some(url) = &line.url { a href=(url) rel="noreferrer" { (line.text) } }
                            @else { (ui::with_code(&line.text)) }
                        }
                    }
                }
            }
        }
        (ui::warnings(&ui::spelled(&check.warnings)))
        div.row { a.button href=(path) { "Show endpoint" } a.button href=(edit) { "Edit" } }
    };
    html! { div.narrow { (ui::card("Existing builds", content)) } }
}
