//! Formats times, numbers, messages and HTTP bodies.

use jiff::Timestamp;
use maud::{Html, ToHtml as _, html};
use surehook_app::views::mask::Mask;
use surehook_core::model::json::Document;

/// A longer body is cut, because a live page is fetched repeatedly.
const BODY_BYTES_MAX: usize = 128 * 1024;

/// A time that the browser shows relative to now.
pub(crate) fn time(at: Timestamp) -> Html {
    local_time(at, "")
}

pub(crate) fn time_or(at: Option<Timestamp>, otherwise: &str) -> Html {
    at.map_or_else(|| html! { span.muted { (otherwise) } }, time)
}

/// A time that the browser shows in its own zone, in one of the formats of `page.js`.
pub(crate) fn local_time(at: Timestamp, format: &str) -> Html {
    html! { time datetime=(machine_time(at)) data-format=(format) { (at.strftime("%b %-d %H:%M UTC")) } }
}

pub(crate) fn machine_time(at: Timestamp) -> String {
    format!("{at:.3}")
}

/// A count with thousands separators.
pub(crate) fn number(count: i64) -> String {
    if count < 1000 { count.to_string() } else { format!("{},{:03}", number(count / 1000), count % 1000) }
}

pub(crate) fn duration(ms: i64) -> String {
    if ms < 1000 { format!("{ms} ms") } else { format!("{} s", (ms as f64 / 100.0).round() / 10.0) }
}

/// Turns `dead_letters` into "Dead letters".
pub(crate) fn label(identifier: &str) -> String {
    let mut label = identifier.replace('_', " ");
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    label
}

/// Like [`with_code`], without the credentials in the message's URLs.
pub(crate) fn masked(message: &str) -> Html {
    with_code(&Mask::Hide.text(message))
}

/// A message whose text between backticks is set as code.
pub(crate) fn with_code(message: &str) -> Html {
    if !message.matches('`').count().is_multiple_of(2) {
        return message.to_html();
    }
    html! {
        @for (index, part) in message.split('`').enumerate() {
            @if index.is_multiple_of(2) { (part) } @else { code { (part) } }
        }
    }
}

/// A message as a paragraph. A suggested command at its end is set as code.
pub(crate) fn prose(message: &str) -> Html {
    match message.split_once(": surehook ") {
        Some((lead, arguments)) => html! { p { (masked(lead)) ": " code.chip { "surehook " (masked(arguments)) } } },
        None => html! { p { (masked(message)) } },
    }
}

/// Preformatted text with a button that copies it.
pub(crate) fn code(text: &str) -> Html {
    html! { div.code { pre tabindex="0" { (text) } button.quiet.needs-script type="button" { "Copy" } } }
}

/// A request or response body. JSON is indented.
pub(crate) fn body(text: &str) -> Html {
    let json = (text.len() <= BODY_BYTES_MAX).then(|| Document::parse(text.as_bytes()));
    let json = json.flatten().map(|value| format!("{value:#}"));
    let text = json.as_deref().unwrap_or(text);
    let shown = &text[..text.floor_char_boundary(BODY_BYTES_MAX)];
    html! {
        (code(shown))
        @if shown.len() < text.len() { small { "Only the first " (BODY_BYTES_MAX / 1024) " KiB are shown." } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_durations_are_readable() {
        assert_eq!([0, 999, 1_002_030].map(number), ["0", "999", "1,002,030"]);
        assert_eq!([999, 1_000, 2_460].map(duration), ["999 ms", "1 s", "2.5 s"]);
    }

    #[test]
    fn commands_in_backticks_are_set_as_code() {
        assert_eq!(
            prose("Start `surehook serve` <now>.").into_string(),
            "<p>Start <code>surehook serve</code> &lt;now&gt;.</p>"
        );
        assert_eq!(prose("The branch a`b is held.").into_string(), "<p>The branch a`b is held.</p>");
    }
}
