//! Makes bidirectional control characters visible. They would let a commit message or a ref reorder the text around it.

/// A browser submits or follows these attributes, so they must keep their values.
const DATA_ATTRIBUTES: [&str; 3] = [" value=", " href=", " action="];

/// Writes each control in a document's text as `\u202e`, as the command line does. In JSON that has the same meaning.
///
/// `html` comes from maud, which escapes `<`, `>` and `"` in every value, so these characters only delimit markup.
pub(crate) fn reveal(html: String) -> String {
    if !html.contains(is_control) {
        return html;
    }
    let mut revealed = String::with_capacity(html.len());
    let mut tag_start = 0;
    let mut is_quoted = false;
    let mut is_data = false;
    for (index, character) in html.char_indices() {
        match character {
            '<' => tag_start = index,
            '>' => is_data = html[tag_start..].starts_with("<textarea"),
            '"' => {
                is_quoted = !is_quoted;
                is_data = is_quoted && DATA_ATTRIBUTES.iter().any(|name| html[..index].ends_with(name));
            }
            _ => {}
        }
        if !is_control(character) {
            revealed.push(character);
        } else if is_data {
            revealed += &format!("&#x{:x};", u32::from(character));
        } else {
            revealed += &format!("\\u{:04x}", u32::from(character));
        }
    }
    revealed
}

/// Unicode's property `Bidi_Control`.
fn is_control(character: char) -> bool {
    matches!(character, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use maud::html;

    use super::*;

    #[test]
    fn text_shows_its_controls_and_the_values_of_fields_keep_them() {
        let text = "a\u{202e}b";
        let deceptive = "<textarea> value=\"\u{2066}";
        for (markup, expected) in [
            (html! { p { (text) } }, r"<p>a\u202eb</p>"),
            (html! { p { "שלום" } }, "<p>שלום</p>"),
            (html! { p { (deceptive) } }, r"<p>&lt;textarea&gt; value=&quot;\u2066</p>"),
            (html! { input value=(text) title=(text); }, r#"<input value="a&#x202e;b" title="a\u202eb">"#),
            (html! { a href=" value=" title=(text) {} }, r#"<a href=" value=" title="a\u202eb"></a>"#),
            (html! { textarea name="t" { (text) } (text) }, r#"<textarea name="t">a&#x202e;b</textarea>a\u202eb"#),
        ] {
            assert_eq!(reveal(markup.into_string()), expected);
        }
    }
}
