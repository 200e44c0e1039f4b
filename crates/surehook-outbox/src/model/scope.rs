//! The scopes of an endpoint and their stored form. The SQL function `outbox_scoped_endpoints` matches events to them.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::endpoint::Scope;

/// The value of `aggregate_group` that selects the column `scopes`.
pub const MULTIPLE: &str = "(multiple)";

/// The most scopes of one endpoint.
pub const SCOPES_MAX: usize = 256;

const GLOB_BYTES_MAX: usize = 1024;
/// The longest prefix that `outbox_listed_endpoints` looks up.
const PREFIX_CHARS_MAX: usize = 64;
const SPECIAL: [char; 6] = ['*', '?', '[', '{', '}', '\\'];

/// One scope of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Selector {
    /// The aggregate with this id, whatever its name.
    Aggregate(String),
    /// The aggregates whose name matches this glob. `*` also matches `/`, so `team/*` includes subgroups.
    Pattern(String),
}

impl Selector {
    /// Whether the text has a character that makes it a glob.
    pub fn is_glob(text: &str) -> bool {
        text.contains(SPECIAL)
    }

    /// Whether an aggregate's id was probably meant as a glob. An id can be a GUID in braces, or contain backslashes.
    pub fn resembles_glob(id: &str) -> bool {
        id.contains(['*', '?', '[']) || (id.contains('{') && id.contains(','))
    }

    /// The argument of `outbox_scope_matches`. The error says why the glob is invalid.
    pub fn to_json(&self) -> Result<Value, String> {
        Ok(match self {
            Self::Aggregate(id) => json!({ "aggregate_id": id }),
            Self::Pattern(glob) => {
                // The regular expression omits the prefix, so that endpoints share PostgreSQL's few cached ones.
                let (prefix, rest) = split_literal(glob, PREFIX_CHARS_MAX);
                json!({ "glob": glob, "prefix": prefix, "regex": regex(rest, prefix.is_empty() || prefix.ends_with('/'))? })
            }
        })
    }

    /// The same scope in the released columns, if they can hold it.
    fn to_scope(&self) -> Option<Scope> {
        match self {
            Self::Aggregate(id) => Some(Scope::Aggregate(id.clone())),
            Self::Pattern(glob) if glob == "*" => Some(Scope::All),
            Self::Pattern(glob) => {
                let (prefix, rest) = split_literal(glob, usize::MAX);
                let group = prefix.strip_suffix('/').filter(|group| !group.is_empty() && rest == "*")?;
                Some(Scope::Group(group.into()))
            }
        }
    }
}

impl From<Scope> for Selector {
    fn from(scope: Scope) -> Self {
        match scope {
            Scope::Aggregate(id) => Self::Aggregate(id),
            Scope::All => Self::Pattern("*".into()),
            Scope::Group(group) => {
                let escaped = group.chars().flat_map(|c| SPECIAL.contains(&c).then_some('\\').into_iter().chain([c]));
                Self::Pattern(escaped.chain("/*".chars()).collect())
            }
        }
    }
}

/// Validates a list and drops its duplicates. Also returns the value for the released columns.
pub(crate) fn check(mut scopes: Vec<Selector>) -> Result<(Scope, Vec<Selector>), String> {
    let mut seen = HashSet::new();
    scopes.retain(|scope| seen.insert(scope.clone()));
    if !(1..=SCOPES_MAX).contains(&scopes.len()) {
        return Err(format!("an endpoint needs 1 to {SCOPES_MAX} scopes"));
    }
    for scope in &scopes {
        let Selector::Pattern(glob) = scope else { continue };
        if glob.len() > GLOB_BYTES_MAX {
            return Err(format!("a glob is longer than {GLOB_BYTES_MAX} bytes"));
        }
        scope.to_json().map_err(|reason| format!("{glob:?} is not a valid glob: {reason}"))?;
    }
    Ok((single(&scopes).unwrap_or_else(|| Scope::Group(MULTIPLE.into())), scopes))
}

/// The column `scopes`, which is NULL if the released columns suffice.
pub(crate) fn to_column(scopes: &[Selector]) -> Result<Option<String>, String> {
    if scopes.is_empty() || single(scopes).is_some() {
        return Ok(None);
    }
    Ok(Some(scopes.iter().map(Selector::to_json).collect::<Result<Value, _>>()?.to_string()))
}

/// Reads the columns `aggregate_id`, `aggregate_group` and `scopes`.
pub(crate) fn from_columns(id: Option<String>, group: Option<String>, list: Option<&str>) -> Vec<Selector> {
    let read = |scope: &Value| {
        let text = |name: &str| scope[name].as_str().map(str::to_owned);
        text("glob").map(Selector::Pattern).or_else(|| text("aggregate_id").map(Selector::Aggregate))
    };
    match list.filter(|_| group.as_deref() == Some(MULTIPLE)) {
        Some(list) => serde_json::from_str::<Vec<Value>>(list).unwrap_or_default().iter().filter_map(read).collect(),
        None => vec![id.map(Scope::Aggregate).or(group.map(Scope::Group)).unwrap_or(Scope::All).into()],
    }
}

fn single(scopes: &[Selector]) -> Option<Scope> {
    if let [scope] = scopes { scope.to_scope() } else { None }
}

/// Splits a glob into the text that every match starts with, and the remaining glob.
fn split_literal(glob: &str, chars_max: usize) -> (String, &str) {
    let mut literal = String::new();
    let mut rest = glob.chars();
    for _ in 0..chars_max {
        let mut after = rest.clone();
        let next = match after.next() {
            Some('\\') => after.next(),
            next => next.filter(|c| !SPECIAL.contains(c)),
        };
        let Some(next) = next else { break };
        literal.push(next);
        rest = after;
    }
    (literal, rest.as_str())
}

/// Translates a glob into a PostgreSQL regular expression.
fn regex(glob: &str, mut starts_segment: bool) -> Result<String, String> {
    let mut regex = String::from("^");
    let mut chars = glob.chars();
    let mut is_in_braces = false;
    while let Some(c) = chars.next() {
        match c {
            '*' if starts_segment && chars.as_str().starts_with("*/") => {
                chars.nth(1);
                regex += "(?:.*/)?";
                continue;
            }
            '*' => regex += ".*",
            '?' => regex += ".",
            '[' => {
                let (class, rest) = chars.as_str().split_once(']').ok_or("[ has no ]")?;
                regex += &character_class(class)?;
                chars = rest.chars();
            }
            '{' if is_in_braces => return Err("braces cannot be nested".into()),
            '}' if !is_in_braces => return Err("} has no {".into()),
            '{' | '}' => {
                is_in_braces = !is_in_braces;
                regex += if is_in_braces { "(?:" } else { ")" };
            }
            ',' if is_in_braces => regex += "|",
            '\\' => regex += &escape(chars.next().ok_or("it ends with a backslash")?),
            c => regex += &escape(c),
        }
        starts_segment = c == '/';
    }
    if is_in_braces { Err("{ has no }".into()) } else { Ok(regex + "$") }
}

fn character_class(class: &str) -> Result<String, String> {
    let (start, members) = class.strip_prefix(['!', '^']).map_or(("[", class), |members| ("[^", members));
    if members.is_empty() || !members.is_ascii() {
        return Err("brackets must contain ASCII characters, such as [a-z]".into());
    }
    let members = Vec::from_iter(members.chars());
    let mut regex = start.to_owned();
    let mut rest = members.as_slice();
    loop {
        rest = match rest {
            [first, '-', last, ..] if first > last => return Err(format!("the range {first}-{last} is empty")),
            [first, '-', last, rest @ ..] => {
                regex += &format!("{}-{}", escape(*first), escape(*last));
                rest
            }
            [member, rest @ ..] => {
                regex += &escape(*member);
                rest
            }
            [] => return Ok(regex + "]"),
        };
    }
}

fn escape(c: char) -> String {
    if c.is_ascii_punctuation() { format!("\\{c}") } else { c.into() }
}
