//! Adds the filters that track a template's own text to its source, because MiniJinja has no hooks for that.
//!
//! | Source | Becomes |
//! |---|---|
//! | `'text'` | `('text'\|_literal)` |
//! | `a ~ b`, `a + b` | `a\|_concat(b)`, `a\|_add(b)` |
//! | `{% set x \| trim %}` | `{% set x \|_block \| trim %}` |
//! | `{% filter trim %}` | `{% filter _block\| trim %}` |
//!
//! No line is added, so errors keep their line numbers.

pub(super) const LITERAL: &str = "_literal";
pub(super) const CONCAT: &str = "_concat";
pub(super) const ADD: &str = "_add";
pub(super) const BLOCK: &str = "_block";

/// Returns `None` if the template marks nothing as safe, or if its text cannot be tracked.
pub(in super::super) fn with_tracking(source: &str) -> Option<String> {
    if !(source.contains("safe") || source.contains("autoescape")) || source.contains(super::HOLE) {
        return None;
    }
    let mut scanner = Scanner { rest: source, rewritten: String::new() };
    let starts_tag = |pair: &[u8]| matches!(pair, b"{{" | b"{%" | b"{#");
    while let Some(start) = scanner.rest.as_bytes().windows(2).position(starts_tag) {
        scanner.copy(start);
        match &scanner.rest[..2] {
            "{#" => scanner.copy(scanner.rest[2..].find("#}")? + "{##}".len()),
            "{{" => scanner.rewrite_tag("}}")?,
            _ => scanner.rewrite_tag("%}")?,
        }
    }
    scanner.copy(scanner.rest.len());
    let compiles = minijinja::Environment::empty().template_from_str(&scanner.rewritten).is_ok();
    compiles.then_some(scanner.rewritten)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A name, keyword or number.
    Word,
    Literal,
    /// Brackets with their rewritten contents.
    Group,
    Symbol,
    /// The end of a tag or group.
    End,
}

struct Token<'a> {
    space_before: &'a str,
    kind: Kind,
    text: String,
}

struct Scanner<'a> {
    rest: &'a str,
    rewritten: String,
}

impl<'a> Scanner<'a> {
    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        taken
    }

    fn copy(&mut self, length: usize) {
        let taken = self.take(length);
        self.rewritten.push_str(taken);
    }

    fn rewrite_tag(&mut self, end: &str) -> Option<()> {
        self.copy(2 + usize::from(self.rest[2..].starts_with(['-', '+'])));
        let mut tokens = self.read_until(end)?;
        let statement = if end == "%}" { tokens[0].text.clone() } else { String::new() };
        match statement.as_str() {
            "set" => {
                let is_after_name = |token: &Token<'_>| token.kind == Kind::End || matches!(&*token.text, "=" | "|");
                let after_name = tokens.iter().position(is_after_name)?;
                if tokens[after_name].text != "=" {
                    tokens[after_name - 1].text += &format!("|{BLOCK}");
                }
            }
            "filter" => tokens[0].text += &format!(" {BLOCK}|"),
            // Such a loop captures its own output, at calls that cannot be told from others.
            "for" if tokens.iter().any(|token| token.text == "recursive") => return None,
            _ => {}
        }
        self.rewritten.push_str(&rewrite_operators(tokens));
        if statement == "raw" {
            self.copy(raw_length(self.rest)?);
        }
        Some(())
    }

    /// Reads the tokens of one level of brackets. The last one is `end`.
    fn read_until(&mut self, end: &str) -> Option<Vec<Token<'a>>> {
        let mut tokens = Vec::new();
        loop {
            let space_before = self.take(self.rest.len() - self.rest.trim_start().len());
            let first = self.rest.chars().next()?;
            let whitespace_control = usize::from(matches!(first, '-' | '+'));
            if self.rest[whitespace_control..].starts_with(end) {
                let text = self.take(whitespace_control + end.len()).to_owned();
                tokens.push(Token { space_before, kind: Kind::End, text });
                return Some(tokens);
            }
            let (kind, text) = match first {
                '(' => (Kind::Group, self.read_group(")")?),
                '[' => (Kind::Group, self.read_group("]")?),
                '{' => (Kind::Group, self.read_group("}")?),
                '"' | '\'' => (Kind::Literal, format!("({}|{LITERAL})", self.take(literal_length(self.rest)?))),
                _ if is_in_word(first) => (Kind::Word, self.take(word_length(self.rest)).to_owned()),
                _ => (Kind::Symbol, self.take(first.len_utf8()).to_owned()),
            };
            tokens.push(Token { space_before, kind, text });
        }
    }

    fn read_group(&mut self, end: &str) -> Option<String> {
        let start = self.take(1);
        Some(format!("{start}{}", rewrite_operators(self.read_until(end)?)))
    }
}

/// Joins the tokens of one level of brackets. A filter binds tighter than any operator, so an operator becomes one only
/// if no other on its level takes precedence.
fn rewrite_operators(mut tokens: Vec<Token<'_>>) -> String {
    let has_any = |symbols: &[&str]| tokens.iter().any(|token| symbols.contains(&token.text.as_str()));
    let rewrites_concat = !has_any(&["*", "/", "%"]);
    let rewrites_add = rewrites_concat && !has_any(&["~", "-", "is"]);
    for index in 0..tokens.len() {
        let filter = match tokens[index].text.as_str() {
            "~" if rewrites_concat => CONCAT,
            "+" if rewrites_add => ADD,
            _ => continue,
        };
        if let Some(length) = operand_length(&tokens[index + 1..]) {
            tokens[index].text = format!("|{filter}(");
            tokens[index + length].text.push(')');
        }
    }
    tokens.iter().flat_map(|token| [token.space_before, &token.text]).collect()
}

/// The number of tokens in the first operand, with its attributes, subscripts, calls and filters.
fn operand_length(tokens: &[Token<'_>]) -> Option<usize> {
    if matches!(tokens.first()?.kind, Kind::Symbol | Kind::End) {
        return None;
    }
    let mut length = 1;
    loop {
        let next = tokens.get(length)?;
        match next.text.as_str() {
            "." | "|" => length += 2,
            "is" => return None,
            _ if next.kind == Kind::Group => length += 1,
            _ => return Some(length),
        }
    }
}

fn is_in_word(character: char) -> bool {
    character == '_' || character.is_alphanumeric()
}

/// The sign of an exponent, as in `1e+5`, belongs to its number.
fn word_length(text: &str) -> usize {
    let length = text.find(|character| !is_in_word(character)).unwrap_or(text.len());
    let (word, rest) = text.split_at(length);
    let is_mantissa = word.strip_suffix(['e', 'E']).is_some_and(|digits| digits.parse::<f64>().is_ok());
    if is_mantissa && rest.starts_with(['+', '-']) { length + 1 + word_length(&rest[1..]) } else { length }
}

/// Adjacent literals, as in `'a' 'b'`, are one.
fn literal_length(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut start = 0;
    loop {
        let mut last = start + 1;
        while *bytes.get(last)? != bytes[start] {
            last += if bytes[last] == b'\\' { 2 } else { 1 };
        }
        let following = text[last + 1..].trim_start();
        if !following.starts_with(['"', '\'']) {
            return Some(last + 1);
        }
        start = text.len() - following.len();
    }
}

/// The length of the text before `{% endraw %}`.
fn raw_length(text: &str) -> Option<usize> {
    let is_end = |start: &usize| {
        let name = text[start + 2..].trim_start_matches(['-', '+']).trim_start();
        name.strip_prefix("endraw").is_some_and(|end| end.trim_start().trim_start_matches(['-', '+']).starts_with("%}"))
    };
    text.match_indices("{%").map(|(start, _)| start).find(is_end)
}
