//! Removes the comments from SQL, and replaces its placeholders.
//!
//! A statement is expanded on first use, which costs the build nothing. A fragment is expanded by the compiler, because
//! released constants of type `&str` consist of fragments. The crates for constant strings copy the whole text for each
//! placeholder, which takes the compiler several times as long as the single pass here.

use super::Values;

pub(super) fn expand(template: &str, values: Values<'_>) -> String {
    let mut buffer = vec![0; template.len()];
    let length = copy_without_comments(template, &mut buffer);
    let mut text = String::from_utf8_lossy(&buffer[..length]).trim().to_owned();
    for (placeholder, value) in values {
        assert!(text.contains(placeholder), "there is no {placeholder} in {text}");
        text = text.replace(placeholder, &value.to_string());
    }
    text
}

/// Copies SQL without its `--` comments, and returns the length of the copy.
const fn copy_without_comments(sql: &str, copy: &mut [u8]) -> usize {
    let mut remaining = sql.as_bytes();
    let mut length = 0;
    let mut in_string = false;
    let mut in_comment = false;
    while let [byte, rest @ ..] = remaining {
        match *byte {
            b'\n' => in_comment = false,
            b'\'' if !in_comment => in_string = !in_string,
            b'-' if !in_string && matches!(rest, [b'-', ..]) => in_comment = true,
            _ => {}
        }
        if !in_comment {
            copy[length] = *byte;
            length += 1;
        }
        remaining = rest;
    }
    length
}

/// Text that is built at compile time.
pub struct Buffer<const CAPACITY: usize> {
    bytes: [u8; CAPACITY],
    /// Also counts the bytes that did not fit.
    length: usize,
}

/// The capacity that [`Buffer::substituted`] needs.
pub const fn substituted_length(template: &[u8], values: &[(&str, &&str)]) -> usize {
    Buffer::<0>::substituted(template, values).length
}

impl<const CAPACITY: usize> Buffer<CAPACITY> {
    /// The SQL without its comments.
    pub const fn without_comments(sql: &str) -> Self {
        let mut bytes = [0; CAPACITY];
        let length = copy_without_comments(sql, &mut bytes);
        Self { bytes, length }
    }

    /// The template with its placeholders replaced. A value can contain the placeholders that are listed after it.
    pub const fn substituted(template: &[u8], values: &[(&str, &&str)]) -> Self {
        let mut buffer = Self { bytes: [0; CAPACITY], length: 0 };
        buffer.append_substituted(template, values);
        buffer
    }

    const fn append_substituted(&mut self, mut template: &[u8], values: &[(&str, &&str)]) {
        let mut unsearched = if values.is_empty() { &[] } else { template };
        while let [byte, rest @ ..] = unsearched {
            if *byte == b'{'
                && let [(placeholder, value), later_values @ ..] = skip_to_match(values, unsearched)
            {
                self.append(template.split_at(template.len() - unsearched.len()).0);
                self.append_substituted(value.as_bytes(), later_values);
                template = unsearched.split_at(placeholder.len()).1;
            }
            unsearched = rest;
        }
        self.append(template);
    }

    const fn append(&mut self, bytes: &[u8]) {
        if self.length + bytes.len() <= CAPACITY {
            self.bytes.split_at_mut(self.length).1.split_at_mut(bytes.len()).0.copy_from_slice(bytes);
        }
        self.length += bytes.len();
    }

    /// The content, without leading and trailing spaces.
    pub const fn bytes(&self) -> &[u8] {
        self.bytes.split_at(self.length).0.trim_ascii()
    }

    /// The same as text.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes()) {
            Ok(text) => text,
            Err(_) => panic!("comments and placeholders begin and end with ASCII characters"),
        }
    }
}

/// Skips the values before the first whose placeholder begins the text.
const fn skip_to_match<'a>(values: &'a [(&'a str, &'a &'a str)], text: &[u8]) -> &'a [(&'a str, &'a &'a str)] {
    match values {
        [(placeholder, _), rest @ ..] if !starts_with(text, placeholder.as_bytes()) => skip_to_match(rest, text),
        _ => values,
    }
}

const fn starts_with(mut text: &[u8], mut prefix: &[u8]) -> bool {
    while let ([left, text_rest @ ..], [right, prefix_rest @ ..]) = (text, prefix)
        && *left == *right
    {
        text = text_rest;
        prefix = prefix_rest;
    }
    prefix.is_empty()
}

#[cfg(test)]
mod tests {
    use crate::statement::{fragment, statement};

    #[test]
    fn statements_and_fragments_lose_comments_and_get_values() {
        const TEMPLATE: &str = "-- The lane's {AB}.\nSELECT '--', 'it''s', '{}', 2 - {A}-- It's é.\nFROM {AB}{A} {C}\n";
        const AB: &str = "é({A})";
        const FRAGMENT: &str = fragment!(TEMPLATE, AB, A = "1");
        statement!(STATEMENT = TEMPLATE, AB, A = 1);
        let expected = "SELECT '--', 'it''s', '{}', 2 - 1\nFROM é(1)1 {C}";
        assert_eq!([FRAGMENT, STATEMENT.text()], [expected; 2]);
    }
}
