//! The checkboxes for the event types of a forge's format. Other formats accept any type, so they have a text field.

use maud::{Html, html};
use surehook_app::AppError;
use surehook_app::endpoints::alert_only;
use surehook_capture::payload::formats::Format;
use surehook_capture::payload::relayed::Relayed;
use surehook_capture::routing::configure;
use surehook_core::model::forges::ForgeKind;
use surehook_outbox::model::purpose::Duty;
use surehook_outbox::model::send_mode::SendMode;

use crate::dashboard::params::Params;
use crate::dashboard::ui::Field;

/// Distinguishes a form without a checked box from a request that has no checkboxes.
const MARKER: &str = "has_event_checkboxes";

/// The controls for the endpoint's format. A new endpoint has those of every format, and the style sheet shows one set.
pub(super) fn controls(values: &Params) -> Html {
    let field = Field::new("event_types", "Event types")
        .hint("One type or glob per line, such as push or order.*. For all of an application's events, enter ?*");
    let text_field = field.textarea(values.text("event_types"));
    html! {
        input type="hidden" name=(MARKER) value="on";
        @if let Some(forge) = forge_of(values) {
            (checkboxes(forge, values))
        } @else if values.has("format") {
            (text_field)
        } @else {
            @for forge in ForgeKind::ALL { div data-format=(forge.as_str()) { (checkboxes(forge, values)) } }
            div data-format="other" { (text_field) }
        }
    }
}

/// The submitted event types, if they were edited. `original` is empty for a new endpoint.
pub(super) fn change(form: &Params, original: &Params) -> Result<Option<Vec<String>>, AppError> {
    let Some(forge) = forge_of(original).or(forge_of(form)).filter(|_| form.has(MARKER)) else {
        let is_edited = form.text("event_types") != original.text("event_types");
        return Ok(is_edited.then(|| form.lines("event_types")));
    };
    let mut checked = configure::known_event_types(forge);
    checked.retain(|name| form.has(&control_name(forge, name)));
    if checked == initially_checked(forge, original) {
        return Ok(None);
    }
    // The form has no field for the general error to point at.
    if checked.is_empty() {
        return Err(AppError::invalid("Select at least one event type under Filters."));
    }
    Ok(Some(checked))
}

fn checkboxes(forge: ForgeKind, values: &Params) -> Html {
    let checked = initially_checked(forge, values);
    let is_prominent = |name: &String| {
        let is_ref_update = Relayed::new(forge, name, None).is_none();
        is_ref_update || name == Relayed::pull_request(forge).name || checked.contains(name)
    };
    let (prominent, others): (Vec<_>, Vec<_>) = configure::known_event_types(forge).into_iter().partition(is_prominent);
    let checkbox = |name: &String| Field::new(&control_name(forge, name), name).checkbox(checked.contains(name));
    html! {
        fieldset {
            legend { "Event types" }
            div.checkboxes { @for name in &prominent { (checkbox(name)) } }
            @if !others.is_empty() {
                details { summary { "More events" } div.checkboxes { @for name in &others { (checkbox(name)) } } }
            }
            small { "Events that are not about a branch or tag need a forge connection." }
        }
    }
}

/// In the order of the format's known types.
fn initially_checked(forge: ForgeKind, values: &Params) -> Vec<String> {
    if !values.has("format") {
        if SendMode::from_word(values.text("send")).map(Duty::of_mode).is_some_and(Duty::sends_nothing) {
            return alert_only::event_types(forge);
        }
        return configure::default_event_types(Format::Forge(forge)).unwrap_or_default();
    }
    let stored = values.has("event_types").then(|| values.lines("event_types"));
    configure::event_types(forge.as_str(), stored).ok().flatten().unwrap_or_default()
}

fn forge_of(values: &Params) -> Option<ForgeKind> {
    let Format::Forge(forge) = Format::parse(values.text("format"))? else { return None };
    Some(forge)
}

fn control_name(forge: ForgeKind, event_type: &str) -> String {
    format!("{}-{event_type}", forge.as_str())
}
