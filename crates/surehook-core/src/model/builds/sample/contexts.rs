//! Writes a glob for some of the contexts that were found.

use std::collections::BTreeSet;

/// The limit of the setting.
const GLOB_CHARS_MAX: usize = 255;

/// A glob for the `wanted` contexts among `all`. `None` if there are none, or too many.
pub(super) fn glob_for(wanted: &[&str], all: &[&str]) -> Option<String> {
    let wanted = BTreeSet::from_iter(wanted.iter().copied());
    let unwanted = all.iter().copied().filter(|context| !wanted.contains(context));
    let shared_prefixes = BTreeSet::from_iter(unwanted.filter_map(prefix).map(str::to_lowercase));
    let mut parts = BTreeSet::new();
    for context in wanted {
        parts.insert(match prefix(context) {
            Some(prefix) if !shared_prefixes.contains(&prefix.to_lowercase()) => format!("{}*", literal(prefix)),
            _ => literal(context),
        });
    }
    let glob = match Vec::from_iter(parts).as_slice() {
        [] => return None,
        [only] => only.clone(),
        several => format!("{{{}}}", several.join(",")),
    };
    (glob.chars().count() <= GLOB_CHARS_MAX).then_some(glob)
}

/// The part that the jobs of one CI server, workflow or matrix share, such as `ci/` or `test (`.
fn prefix(context: &str) -> Option<&str> {
    context.find(['/', ':', '(']).map(|end| &context[..=end])
}

/// Also replaces the quote, because people paste the glob into a shell.
fn literal(text: &str) -> String {
    text.replace(['*', '[', ']', '{', '}', ',', '\\', '\''], "?")
}
