//! The log of administrative actions.

use maud::{Html, html};
use surehook_app::access::audit::{self, AuditEntry, AuditQuery};

use super::ui::{self, Field, Tone};
use super::{PageResult, Screen, Visit};

pub(super) async fn list(visit: Visit) -> PageResult {
    let app = visit.admin()?;
    let params = visit.params();
    let found = async {
        let since = params.time("since")?;
        let until = params.time("until")?;
        let query = AuditQuery { action: params.optional("kind"), target: params.optional("subject"), since, until };
        audit::list(app, query, visit.page()).await
    };
    let screen = Screen::new("Audit log").subtitle("Changes made here, through the API and on the command line.");
    let fields = html! {
        (Field::new("kind", "Action").example("endpoint.pause").input(params.text("kind")))
        (Field::new("subject", "Target").input(params.text("subject")))
    };
    visit.list(screen, fields, found.await, |entries| {
        html! {
            @if entries.is_empty() {
                (ui::empty("No matching entries", html! { p { "Change or clear the filters." } }))
            } @else {
                @let rows = html! { @for entry in entries { (row(entry)) } };
                (ui::table("Audit log", &["Action", "Target", "Actor", "Outcome", "Time"], rows))
            }
        }
    })
}

fn row(entry: &AuditEntry) -> Html {
    let tone = match entry.outcome.as_str() {
        "succeeded" => Tone::Good,
        "failed" => Tone::Bad,
        _ => Tone::Neutral,
    };
    html! {
        tr data-key=(entry.audit_id) {
            td { strong { (entry.action) } }
            td {
                (entry.target)
                @if entry.details.as_object().is_some_and(|details| !details.is_empty()) {
                    details { summary { small { "Options" } } (ui::body(&entry.details.to_string())) }
                }
            }
            td { (entry.actor) small { (entry.channel) } }
            td { (ui::badge(tone, ui::label(&entry.outcome))) }
            td { (ui::local_time(entry.occurred_at, "exact")) }
        }
    }
}
