//! Shortens a JSON response while it arrives, because anyone who can write to a repository controls parts of it. Pure.

/// Longer strings are cut. This is more than any name, URL or text that surehook keeps. An escape counts as one byte.
pub(super) const TEXT_BYTES_MAX: usize = 4096;
/// The same for an object that becomes part of a webhook. Neither GitHub nor GitLab accepts a longer description.
pub(super) const RELAYED_TEXT_BYTES_MAX: usize = 1024 * 1024;
/// The most bytes that remain of one response.
pub(super) const KEPT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The most bytes that are read of one response, including those that are cut.
pub(super) const RECEIVED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A parsed value takes up to 700 bytes. A page of 100 pull requests has about half this many.
const VALUES_MAX: usize = 100_000;
/// The limits are checked after each step.
pub(super) const STEP_BYTES: usize = 4096;

/// What remains of a response. It is as valid or invalid as the original, except inside the parts that were cut.
pub(super) struct Shortened {
    pub(super) json: Vec<u8>,
    pub(super) received_bytes: usize,
    text_bytes_max: usize,
    values: usize,
    depth: usize,
    /// Set inside a string.
    text: Option<Text>,
    list: List,
}

/// The first array, which holds the items of a page.
#[derive(Clone, Copy)]
enum List {
    Ahead,
    /// Its items up to the offset `complete` have ended.
    Open {
        depth: usize,
        complete: usize,
    },
    Closed,
}

#[derive(Default)]
struct Text {
    length: usize,
    escape: Escape,
    /// The last escape was the first half of a surrogate pair.
    is_in_pair: bool,
    is_cut: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Escape {
    #[default]
    None,
    Started,
    Digits {
        count: u8,
        code: u32,
    },
}

impl Shortened {
    pub(super) fn new(text_bytes_max: usize) -> Self {
        Self { json: Vec::new(), received_bytes: 0, text_bytes_max, values: 0, depth: 0, text: None, list: List::Ahead }
    }

    /// Appends the next bytes. The error completes the sentence "the response", and no more may follow it.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Result<(), String> {
        for step in chunk.chunks(STEP_BYTES) {
            self.received_bytes += step.len();
            let is_cutting = self.text.as_ref().is_some_and(|text| text.is_cut && text.escape == Escape::None);
            if !is_cutting || step.contains(&b'"') || step.contains(&b'\\') {
                step.iter().for_each(|byte| self.push_byte(*byte));
            }
            if self.json.len() > KEPT_BYTES_MAX {
                return Err(format!("is larger than {KEPT_BYTES_MAX} bytes"));
            }
            if self.received_bytes > RECEIVED_BYTES_MAX {
                return Err(format!("is larger than {RECEIVED_BYTES_MAX} bytes with its long texts"));
            }
            if self.values > VALUES_MAX {
                return Err(format!("has more than {VALUES_MAX} values"));
            }
        }
        Ok(())
    }

    /// Ends an incomplete response after the last whole item of its list. Returns `false` if it did not stop in that list.
    pub(super) fn end_list(&mut self) -> bool {
        let List::Open { depth, complete } = self.list else { return false };
        self.json.truncate(complete);
        self.json.push(b']');
        self.json.extend(std::iter::repeat_n(b'}', depth - 1));
        true
    }

    fn push_byte(&mut self, byte: u8) {
        match &mut self.text {
            Some(text) if byte == b'"' && text.escape == Escape::None => self.text = None,
            Some(text) => {
                text.advance(byte, self.text_bytes_max);
                if text.is_cut {
                    return;
                }
            }
            None => self.follow_structure(byte),
        }
        self.json.push(byte);
    }

    fn follow_structure(&mut self, byte: u8) {
        let is_in_list = matches!(self.list, List::Open { depth, .. } if depth == self.depth);
        match byte {
            b'"' => self.text = Some(Text::default()),
            b'[' | b'{' => {
                self.values += 1;
                self.depth += 1;
                if byte == b'[' && matches!(self.list, List::Ahead) {
                    self.list = List::Open { depth: self.depth, complete: self.json.len() + 1 };
                }
            }
            b']' | b'}' => {
                self.depth = self.depth.saturating_sub(1);
                if is_in_list {
                    self.list = List::Closed;
                }
            }
            b',' => {
                self.values += 1;
                if is_in_list {
                    self.list = List::Open { depth: self.depth, complete: self.json.len() };
                }
            }
            _ => {}
        }
    }
}

impl Text {
    /// A string is cut only between characters.
    fn advance(&mut self, byte: u8, bytes_max: usize) {
        self.escape = match self.escape {
            Escape::None => {
                let is_continuation = std::mem::take(&mut self.is_in_pair) || byte & 0xc0 == 0x80;
                self.is_cut |= self.length >= bytes_max && !is_continuation;
                self.length += 1;
                if byte == b'\\' { Escape::Started } else { Escape::None }
            }
            Escape::Started if byte == b'u' => Escape::Digits { count: 0, code: 0 },
            Escape::Started => Escape::None,
            Escape::Digits { count, code } => {
                let code = code * 16 + char::from(byte).to_digit(16).unwrap_or(0);
                self.is_in_pair = (0xd800..0xdc00).contains(&code);
                if count == 3 { Escape::None } else { Escape::Digits { count: count + 1, code } }
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn strings_are_cut_between_characters_however_the_chunks_fall() {
        for (written, character) in [
            ("x", 'x'),
            ("é", 'é'),
            ("😀", '😀'),
            (r#"\""#, '"'),
            (r"\\", '\\'),
            (r"\u003c", '<'),
            (r"\ud83d\ude00", '😀'),
        ] {
            for (start, chunk_bytes) in [("", 1), ("a", 7), ("ab", 5000), ("abc", usize::MAX)] {
                let response = format!(r#"{{"long":"{start}{}","short":"[{written},"}}"#, written.repeat(10_000));
                let mut shortened = Shortened::new(TEXT_BYTES_MAX);
                response.as_bytes().chunks(chunk_bytes).for_each(|chunk| shortened.push(chunk).unwrap());
                let parsed: Value = serde_json::from_slice(&shortened.json).unwrap();
                let kept = parsed["long"].as_str().unwrap().strip_prefix(start).unwrap();
                assert!(kept.chars().all(|kept| kept == character), "{written}");
                assert!((1000..=TEXT_BYTES_MAX).contains(&kept.chars().count()), "{written}");
                assert_eq!(parsed["short"], format!("[{character},"));
            }
        }
    }

    #[test]
    fn an_incomplete_list_keeps_its_whole_items() {
        for (start, expected) in [
            (r#"[{"a":[1,2]},{"b":"],"},{"c":[3,"#, Some(json!([{ "a": [1, 2] }, { "b": "]," }]))),
            (r#"[{"a":"unfinished"#, Some(json!([]))),
            (r#"{"total":9,"runs":[{"a":1},{"b":"#, Some(json!({ "total": 9, "runs": [{ "a": 1 }] }))),
            (r#"{"runs":[],"other":[1,"#, None),
            (r#"{"text":"[1,"#, None),
        ] {
            let mut shortened = Shortened::new(TEXT_BYTES_MAX);
            shortened.push(start.as_bytes()).unwrap();
            let ended = shortened.end_list().then(|| serde_json::from_slice::<Value>(&shortened.json).unwrap());
            assert_eq!(ended, expected, "{start}");
        }
    }
}
