//! The markup of Slack's `text`, as Slack, Mattermost and Discord read it.

use crate::text::escape_controls;

/// It is invisible, and ends a mention or a link for a chat's parser.
const BREAK: char = '\u{200b}';
/// Discord finds these even inside a word.
const GROUP_MENTIONS: [&str; 2] = ["everyone", "here"];

/// Keeps a text from mentioning anybody or disguising a link, and control characters from reordering or hiding the text
/// around them.
pub fn escape(text: &str) -> String {
    let text = escape_controls(text);
    let mut escaped = String::with_capacity(text.len());
    for (position, character) in text.char_indices() {
        let rest = &text[position + character.len_utf8()..];
        match character {
            '&' => escaped += "&amp;",
            '<' => escaped += "&lt;",
            '>' => escaped += "&gt;",
            '\r' => escaped += "\\u000d",
            '@' if may_be_mention(&text[..position], rest) => escaped.extend([character, BREAK]),
            ']' if rest.starts_with('(') => escaped.extend([character, BREAK]),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// The escaped text, as a link if there is an address.
pub fn link(text: &str, url: Option<&str>) -> String {
    let Some(url) = url else { return escape(text) };

    // Mattermost turns the link into Markdown, in which brackets and parentheses would end its parts.
    let label = escape(&text.replace('|', "/").replace('[', "(").replace(']', ")"));
    let mut address = String::with_capacity(url.len());
    for character in url.chars() {
        if character.is_ascii() && (!character.is_ascii_graphic() || "<>|()\\`".contains(character)) {
            address += &format!("%{:02X}", u32::from(character));
        } else {
            address.push(character);
        }
    }
    format!("<{address}|{label}>")
}

/// An address such as `git@example.com` stays as it is, because it may be part of a command.
fn may_be_mention(before: &str, after: &str) -> bool {
    let is_inside_word = before.ends_with(|character: char| character.is_ascii_alphanumeric());
    !is_inside_word || GROUP_MENTIONS.iter().any(|mention| after.starts_with(mention))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_mentions_nobody_and_hides_no_link() {
        for (text, expected) in [
            ("a\u{202e}b\x1b[2J\rc\r\n<d>", "a\\u202eb\\u001b[2J\\u000dc\\u000d\n&lt;d&gt;"),
            ("Wake <!channel> & @channel", "Wake &lt;!channel&gt; &amp; @\u{200b}channel"),
            ("cc:@all, x@everyone", "cc:@\u{200b}all, x@\u{200b}everyone"),
            ("[Log in](https://example.com)", "[Log in]\u{200b}(https://example.com)"),
            ("git@example.com:app.git [main]", "git@example.com:app.git [main]"),
        ] {
            assert_eq!(escape(text), expected);
        }
    }

    #[test]
    fn neither_part_of_a_link_ends_it() {
        assert_eq!(
            link("test [a|b] <c>", Some("https://example.com/a b|c>)?d=1&e")),
            "<https://example.com/a%20b%7Cc%3E%29?d=1&e|test (a/b) &lt;c&gt;>"
        );
    }
}
