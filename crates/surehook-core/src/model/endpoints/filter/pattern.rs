//! Glob patterns for refs and paths. As in Git's refspecs and pathspecs, `*` also matches `/`.

use std::sync::OnceLock;

use globset::{Glob, GlobBuilder, GlobMatcher};
use serde::{Deserialize, Serialize};

use crate::message;
use crate::model::message::{Message, Setting};

const PATTERN_BYTES_MAX: usize = 1024;

/// A glob. A leading `!` makes it an exclusion. Serialized as its text.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pattern {
    is_exclusion: bool,
    glob: String,
    /// Compiled when it is first needed, because that can take a hundred times the size of the text.
    matcher: OnceLock<Option<GlobMatcher>>,
}

impl Pattern {
    /// Parses a pattern for branch names, with or without `refs/heads/`.
    pub fn branch(text: &str) -> Result<Self, Message> {
        Self::short_name(text, "refs/heads/")
    }

    /// Parses a pattern for tag names, with or without `refs/tags/`.
    pub fn tag(text: &str) -> Result<Self, Message> {
        Self::short_name(text, "refs/tags/")
    }

    /// Parses a pattern for full ref names.
    pub fn full_ref(text: &str) -> Result<Self, Message> {
        let (is_exclusion, glob) = split(text.trim());
        check_ref_glob(glob)?;
        if !glob.starts_with("refs/") && !glob.starts_with(['*', '{']) {
            return Err(message![
                "a full ref name starts with refs/; use ",
                Setting::Branches,
                " or ",
                Setting::Tags,
                " for short names"
            ]);
        }
        Ok(Self::new(is_exclusion, glob.trim_end_matches('/'))?)
    }

    /// Parses a pattern for paths, which are relative to the root of the repository.
    pub fn path(text: &str) -> Result<Self, Message> {
        let (is_exclusion, glob) = split(text.trim());
        check_not_a_list(glob)?;
        if glob.split('/').any(|segment| segment == "..") {
            return Err("paths are relative to the root of the repository and cannot contain ..".into());
        }
        let segments: Vec<_> = glob.split('/').filter(|segment| !matches!(*segment, "" | ".")).collect();
        let is_root = segments.is_empty() && !glob.is_empty();
        let glob = if is_root { "*".to_owned() } else { segments.join("/") };
        Ok(Self::new(is_exclusion, &glob)?)
    }

    pub(super) fn is_exclusion(&self) -> bool {
        self.is_exclusion
    }

    /// The text without the `!` of an exclusion.
    pub(crate) fn glob(&self) -> &str {
        &self.glob
    }

    /// Matches the directories that the glob descends through. A change of one, as a submodule or a symbolic link, can
    /// alter the paths inside it.
    pub(super) fn parents(&self) -> Vec<Parent> {
        let parents = |glob: String| {
            let starts = glob.match_indices('/').map(|(end, _)| &glob[..end]).filter(|start| !start.ends_with("**"));
            Vec::from_iter(starts.filter_map(|start| {
                let matcher = GlobBuilder::new(start).literal_separator(true).build().ok()?.compile_matcher();
                Some(Parent { matcher, is_wildcard: start.ends_with('*') })
            }))
        };
        alternatives(self.glob()).into_iter().flat_map(parents).collect()
    }

    pub(super) fn matches(&self, name: &str) -> bool {
        let Some(wildcard_at) = self.glob.find(['*', '?', '[', '{', '\\']) else { return name == self.glob };
        // `a/**` must be left to the matcher, however it treats the slash.
        if !name.starts_with(self.glob[..wildcard_at].trim_end_matches('/')) {
            return false;
        }
        let matcher = self.matcher.get_or_init(|| Some(parse(&self.glob).ok()?.compile_matcher()));
        matcher.as_ref().is_some_and(|matcher| matcher.is_match(name))
    }

    /// Whether the glob matches `name` or a directory that contains it.
    pub fn covers(&self, name: &str) -> bool {
        self.matches(name) || name.match_indices('/').any(|(end, _)| self.matches(&name[..end]))
    }

    fn short_name(text: &str, prefix: &str) -> Result<Self, Message> {
        let (is_exclusion, glob) = split(text.trim());
        let glob = glob.strip_prefix(prefix).unwrap_or(glob);
        check_ref_glob(glob)?;
        if glob.starts_with("refs/") {
            return Err(message![
                format!("this option only matches refs under {prefix}; use "),
                Setting::Refs,
                " for others"
            ]);
        }
        if glob.ends_with('/') {
            return Err(format!("no name ends with a slash; did you mean {glob}*?").into());
        }
        Ok(Self::new(is_exclusion, glob)?)
    }

    fn new(is_exclusion: bool, glob: &str) -> Result<Self, String> {
        if glob.is_empty() {
            return Err("the pattern is empty".into());
        }
        if glob.len() > PATTERN_BYTES_MAX {
            return Err(format!("the pattern is longer than {PATTERN_BYTES_MAX} bytes"));
        }
        parse(glob)?;
        Ok(Self { is_exclusion, glob: glob.to_owned(), matcher: OnceLock::new() })
    }
}

fn parse(glob: &str) -> Result<Glob, String> {
    GlobBuilder::new(glob).empty_alternates(true).build().map_err(|error| error.kind().to_string())
}

/// A directory in a path pattern.
pub(super) struct Parent {
    matcher: GlobMatcher,
    is_wildcard: bool,
}

impl Parent {
    /// A payload does not give the type of a path. Where any name would do, one with a dot is taken for a file.
    pub(super) fn matches(&self, path: &str) -> bool {
        let has_dot = path.rsplit('/').next().is_some_and(|name| name.contains('.'));
        !(self.is_wildcard && has_dot) && self.matcher.is_match(path)
    }
}

/// Expands the first `{a,b}` if it has a slash, so that the glob can be cut at its slashes.
fn alternatives(glob: &str) -> Vec<String> {
    let parts = glob.split_once('{').and_then(|(start, rest)| Some((start, rest.split_once('}')?)));
    match parts {
        Some((start, (list, end))) if list.contains('/') => {
            list.split(',').map(|choice| format!("{start}{choice}{end}")).collect()
        }
        _ => vec![glob.to_owned()],
    }
}

impl std::fmt::Display for Pattern {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}{}", if self.is_exclusion { "!" } else { "" }, self.glob)
    }
}

impl TryFrom<String> for Pattern {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (is_exclusion, glob) = split(&text);
        Self::new(is_exclusion, glob)
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> Self {
        pattern.to_string()
    }
}

fn split(text: &str) -> (bool, &str) {
    text.strip_prefix('!').map_or((false, text), |glob| (true, glob))
}

/// Rejects regular expressions and lists, which are valid globs that would never match.
fn check_ref_glob(glob: &str) -> Result<(), String> {
    if glob.starts_with(['^', '.', '/']) || glob.contains([' ', '~', ':']) || glob.contains("/.") {
        return Err("no ref name can match it; patterns are globs such as release/*, not regular expressions".into());
    }
    check_not_a_list(glob)
}

fn check_not_a_list(glob: &str) -> Result<(), String> {
    if glob.contains([',', '|']) && !glob.contains(['{', '[']) {
        return Err("repeat the option or write {a,b} for several patterns; [,] and [|] match those characters".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_as_its_compiled_glob_does_and_is_compiled_only_if_needed() {
        let names = ["", "a", "a/", "a/b", "a/b/c", "ab", "a,b", "a]", "a*", "b", "b/a", "é/b"];
        for glob in ["a", "a/b", "a/**", "a/**/c", "**/a", "a*", "a?", "a{,b}", "a[b]", "a\\*", "a,b", "a]", "é/*"] {
            let pattern = Pattern::new(false, glob).unwrap();
            let matcher = parse(glob).unwrap().compile_matcher();
            for name in names {
                assert_eq!(pattern.matches(name), matcher.is_match(name), "{glob} {name}");
            }
        }
        let pattern = Pattern::new(false, "release/*").unwrap();
        assert!(!pattern.matches("main") && pattern.matcher.get().is_none());
    }
}
