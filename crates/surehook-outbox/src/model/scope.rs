//! The scopes of an endpoint and their stored form. The SQL function `outbox_scoped_endpoints` matches events to them.

use std::collections::HashSet;

use serde_json::{Value, json};

/// The value of `aggregate_group` that selects the column `scopes`.
pub const MULTIPLE: &str = "(multiple)";

/// The `aggregate_id` in the column `scopes` that selects the column `excluded_scopes`.
const EXCLUSIONS: &str = "(exclusions)";

/// The most scopes of one endpoint.
pub const SCOPES_MAX: usize = 256;

const GLOB_BYTES_MAX: usize = 1024;
/// The longest prefix that `outbox_listed_endpoints` looks up.
const PREFIX_CHARS_MAX: usize = 64;
const SPECIAL: [char; 6] = ['*', '?', '[', '{', '}', '\\'];

/// The events that an endpoint receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Events of one aggregate, by its id.
    Aggregate(String),
    /// Events of aggregates whose name is under this group.
    Group(String),
    /// Every event.
    All,
}

impl Scope {
    /// The values of `aggregate_id` and `aggregate_group`.
    pub(crate) fn into_columns(self) -> (Option<String>, Option<String>) {
        match self {
            Self::Aggregate(id) => (Some(id), None),
            Self::Group(group) => (None, Some(group)),
            Self::All => (None, None),
        }
    }
}

/// One scope of an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Selector {
    /// The aggregate with this id, whatever its name.
    Aggregate(String),
    /// The aggregates whose name matches this glob. `*` also matches `/`, so `team/*` includes subgroups.
    Pattern(String),
    /// Removes the aggregates of an id or a glob from those of the endpoint's other scopes.
    Exclusion(Box<Selector>),
}

impl Selector {
    /// Splits a scope that a user has written into the `!` of an exclusion, which may be empty, and the name or glob.
    pub fn split_sign(text: &str) -> (&str, &str) {
        text.split_at(usize::from(text.starts_with('!')))
    }

    /// Whether it removes aggregates.
    pub fn is_exclusion(&self) -> bool {
        matches!(self, Self::Exclusion(_))
    }

    /// The id that it includes or excludes.
    pub fn aggregate_id(&self) -> Option<&str> {
        match self {
            Self::Aggregate(id) => Some(id),
            Self::Pattern(_) => None,
            Self::Exclusion(excluded) => excluded.aggregate_id(),
        }
    }

    /// The scope as a user writes it. `None` if `name_of` has no name for its id.
    pub fn text(&self, name_of: impl Fn(&str) -> Option<String>) -> Option<String> {
        match self {
            Self::Aggregate(id) => name_of(id),
            Self::Pattern(glob) => Some(glob.clone()),
            Self::Exclusion(excluded) => Some(format!("!{}", excluded.text(name_of)?)),
        }
    }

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
            Self::Exclusion(excluded) => excluded.to_json()?,
            Self::Pattern(glob) => {
                // The regular expression omits the prefix, so that endpoints share PostgreSQL's few cached ones.
                let (prefix, rest) = split_literal(glob, PREFIX_CHARS_MAX);
                json!({ "glob": glob, "prefix": prefix, "regex": regex(rest, prefix.is_empty() || prefix.ends_with('/'))? })
            }
        })
    }

    /// The same scope in the columns `aggregate_id` and `aggregate_group`, if they can hold it.
    fn to_scope(&self) -> Option<Scope> {
        match self {
            Self::Aggregate(id) => Some(Scope::Aggregate(id.clone())),
            Self::Exclusion(_) => None,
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
                // A group that starts with `!` must not read as an exclusion.
                let start = if group.starts_with('!') { "\\" } else { "" };
                Self::Pattern(start.chars().chain(escaped).chain("/*".chars()).collect())
            }
        }
    }
}

/// Validates a list and drops its duplicates. Also returns the value for `aggregate_id` and `aggregate_group`.
pub(crate) fn check(mut scopes: Vec<Selector>) -> Result<(Scope, Vec<Selector>), String> {
    let mut seen = HashSet::new();
    scopes.retain(|scope| seen.insert(scope.clone()));
    if !(1..=SCOPES_MAX).contains(&scopes.len()) {
        return Err(format!("an endpoint needs 1 to {SCOPES_MAX} scopes"));
    }
    if scopes.iter().all(Selector::is_exclusion) {
        return Err("an endpoint needs a scope that is not an exclusion".into());
    }
    for scope in &scopes {
        let Some(glob) = scope.text(|_| None) else { continue };
        if glob.len() > GLOB_BYTES_MAX {
            return Err(format!("a glob is longer than {GLOB_BYTES_MAX} bytes"));
        }
        scope.to_json().map_err(|reason| format!("{glob:?} is not a valid glob: {reason}"))?;
    }
    Ok((single(&scopes).unwrap_or_else(|| Scope::Group(MULTIPLE.into())), scopes))
}

/// The columns `scopes` and `excluded_scopes`, which are NULL if `aggregate_id` and `aggregate_group` suffice.
pub(crate) fn to_columns(scopes: &[Selector]) -> Result<(Option<String>, Option<String>), String> {
    if scopes.is_empty() || single(scopes).is_some() {
        return Ok((None, None));
    }
    let (excluded, mut included): (Vec<_>, Vec<_>) = scopes.iter().cloned().partition(Selector::is_exclusion);
    if excluded.is_empty() {
        return Ok((Some(to_list(&included)?), None));
    }
    included.push(Selector::Aggregate(EXCLUSIONS.into()));
    Ok((Some(to_list(&included)?), Some(to_list(&excluded)?)))
}

/// Reads the columns `aggregate_id`, `aggregate_group`, `scopes` and `excluded_scopes`. Exclusions come last.
pub(crate) fn from_columns(
    id: Option<String>,
    group: Option<String>,
    list: Option<&str>,
    excluded: Option<&str>,
) -> Vec<Selector> {
    let Some(list) = list.filter(|_| group.as_deref() == Some(MULTIPLE)) else {
        return vec![id.map(Scope::Aggregate).or(group.map(Scope::Group)).unwrap_or(Scope::All).into()];
    };
    let mut scopes = from_list(list);
    if let Some(index) = scopes.iter().position(|scope| scope.aggregate_id() == Some(EXCLUSIONS)) {
        scopes.remove(index);
        let excluded = excluded.map(from_list).unwrap_or_default();
        scopes.extend(excluded.into_iter().map(|scope| Selector::Exclusion(Box::new(scope))));
    }
    scopes
}

fn to_list(scopes: &[Selector]) -> Result<String, String> {
    Ok(scopes.iter().map(Selector::to_json).collect::<Result<Value, _>>()?.to_string())
}

fn from_list(list: &str) -> Vec<Selector> {
    let read = |scope: &Value| {
        let text = |name: &str| scope[name].as_str().map(str::to_owned);
        text("glob").map(Selector::Pattern).or_else(|| text("aggregate_id").map(Selector::Aggregate))
    };
    serde_json::from_str::<Vec<Value>>(list).unwrap_or_default().iter().filter_map(read).collect()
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
