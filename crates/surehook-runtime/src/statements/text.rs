//! Removes the comments from SQL, and replaces its placeholders.

use super::{Text, Values};

pub(super) fn expand(template: Text<'_>, values: Values<'_>) -> String {
    let mut text = without_comments(&template.to_string()).trim().to_owned();
    for (placeholder, value) in values {
        assert!(text.contains(placeholder), "there is no {placeholder} in {text}");
        text = text.replace(placeholder, &value.to_string());
    }
    text
}

fn without_comments(sql: &str) -> String {
    let mut copy = String::with_capacity(sql.len());
    let mut in_string = false;
    let mut in_comment = false;
    for (at, character) in sql.char_indices() {
        match character {
            '\n' => in_comment = false,
            '\'' if !in_comment => in_string = !in_string,
            '-' if !in_string && sql[at..].starts_with("--") => in_comment = true,
            _ => {}
        }
        if !in_comment {
            copy.push(character);
        }
    }
    copy
}

#[cfg(test)]
mod tests {
    use crate::statements::Fragment;
    use crate::{fragment, statement};

    #[test]
    fn statements_and_fragments_lose_comments_and_get_values() {
        const TEMPLATE: &str = "-- The lane's {AB}.\nSELECT '--', 'it''s', '{}', 2 - {A}-- It's é.\nFROM {AB}{A} {C}\n";
        const AB: &str = "é({A})";
        const FRAGMENT: Fragment = fragment!(TEMPLATE, AB, A = "1");
        statement!(STATEMENT = TEMPLATE, AB, A = 1);
        let expected = "SELECT '--', 'it''s', '{}', 2 - 1\nFROM é(1)1 {C}";
        assert_eq!([&FRAGMENT.to_string(), STATEMENT.text()], [expected; 2]);
    }
}
