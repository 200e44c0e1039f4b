//! Finds patterns that are valid globs, but are written in another dialect or can never select anything.

use super::{Pattern, PushFilter, RefFilter};
use crate::message;
use crate::model::message::{Message, Part, Setting, Warning};
use crate::model::pushes::payload::PushEvent;

/// Stands for the text that a wildcard matches. Only another wildcard matches it.
const ANY_TEXT: &str = "\u{1}\u{1}\u{1}\u{1}\u{1}\u{1}\u{1}\u{1}";

/// Regular expressions and GitHub Actions' patterns, with the closest glob.
const TRANSLATIONS: [(&str, &str); 12] = [
    (r"\d+", "[0-9]*"),
    (r"\d*", "[0-9]*"),
    (r"\d", "[0-9]"),
    (r"\w+", "*"),
    (r"\w*", "*"),
    ("]+", "]*"),
    (".+", "*"),
    ("v?[", "{v,}["),
    ("@(", "("),
    ("+(", "("),
    ("(?:", "("),
    ("(.*)", "*"),
];

/// Labels that a dot usually follows in a version, as in `nightly.20260101`.
const DOTTED_LABELS: [&str; 6] = ["alpha", "beta", "build", "canary", "nightly", "rc"];

impl RefFilter {
    /// One warning for each pattern that probably does not do what was meant.
    pub fn warnings(&self) -> Vec<Warning> {
        let warnings = self.assessed().filter_map(|(option, pattern, never)| misspelled(option, pattern).or(never));
        warnings.map(Warning::from).collect()
    }

    /// The full names of the branches that the filter selects. Empty unless it names each of them without a wildcard.
    pub fn named_branches(&self) -> Vec<String> {
        let inclusions = |patterns: &[Pattern], prefix: &str| {
            let included = patterns.iter().filter(|pattern| !pattern.is_exclusion());
            Vec::from_iter(included.map(|pattern| format!("{prefix}{}", pattern.glob())))
        };
        let branches = inclusions(&self.branches, "refs/heads/");
        let selects_others = branches.is_empty() && !self.branches.is_empty();
        let names = [branches, inclusions(&self.refs, "")].concat();
        let is_named = |name: &String| name.starts_with("refs/heads/") && !name.contains(['*', '?', '[', '{', '\\']);
        if !selects_others && names.iter().all(is_named) { names } else { Vec::new() }
    }

    /// The full names of the branches that are selected without a wildcard. A name that ends in a slash stands for the
    /// branches below it, which `--ref` also selects.
    pub fn literal_branches(&self) -> Vec<String> {
        let is_literal =
            |pattern: &&Pattern| !pattern.is_exclusion() && !pattern.glob().contains(['*', '?', '[', '{', '\\']);
        let branches = self.branches.iter().filter(is_literal).map(|pattern| format!("refs/heads/{}", pattern.glob()));
        let refs =
            self.refs.iter().filter(is_literal).map(Pattern::glob).filter(|name| name.starts_with("refs/heads/"));
        branches.chain(refs.flat_map(|name| [name.to_owned(), format!("{name}/")])).collect()
    }

    /// Each pattern with its option, and the reason if it can never have an effect.
    fn assessed(&self) -> impl Iterator<Item = (Setting, &Pattern, Option<Message>)> {
        let lists = [
            (Setting::Branches, &self.branches, "refs/heads/"),
            (Setting::Tags, &self.tags, "refs/tags/"),
            (Setting::Refs, &self.refs, ""),
        ];
        lists.into_iter().flat_map(move |(option, patterns, prefix)| {
            patterns.iter().map(move |pattern| {
                let name = sample(pattern);
                let siblings = exclusions(patterns).filter(|other| other.matches(&name));
                let full_name = format!("{prefix}{name}");
                let covering = siblings.chain(exclusions(&self.refs).filter(|other| other.covers(&full_name)));
                (option, pattern, impossible_ref(option, pattern).or_else(|| overridden(option, pattern, covering)))
            })
        })
    }
}

impl PushFilter {
    /// Like [`RefFilter::warnings`], also for the paths.
    pub fn warnings(&self) -> Vec<Warning> {
        let warn = |pattern: &Pattern| misspelled(Setting::Paths, pattern).or_else(|| self.overridden_path(pattern));
        self.refs.warnings().into_iter().chain(self.paths.iter().filter_map(warn).map(Warning::from)).collect()
    }

    /// Whether no ref, or no changed file, can ever pass.
    pub fn selects_nothing(&self) -> bool {
        self.failing_inclusions(|_, _| None).contains(&true)
    }

    /// Whether all inclusions for refs, or all for paths, cause a warning and select none of these pushes.
    pub fn is_misspelled(&self, pushes: &[PushEvent]) -> bool {
        let [refs, paths] = self.failing_inclusions(misspelled);
        (refs && !pushes.iter().any(|push| self.refs.check(&push.name).is_ok()))
            || (paths && !pushes.iter().any(|push| self.selects_a_file(push)))
    }

    /// For refs and for paths, whether every inclusion is impossible or has this other `flaw`.
    fn failing_inclusions(&self, flaw: fn(Setting, &Pattern) -> Option<Message>) -> [bool; 2] {
        let RefFilter { branches, tags, .. } = &self.refs;
        let selects_others =
            [branches, tags].iter().any(|list| !list.is_empty() && list.iter().all(Pattern::is_exclusion));
        let refs = self.refs.assessed().map(|(option, pattern, never)| (pattern, never.or(flaw(option, pattern))));
        let paths =
            self.paths.iter().map(|pattern| (pattern, self.overridden_path(pattern).or(flaw(Setting::Paths, pattern))));
        [!selects_others && all_inclusions_fail(refs), all_inclusions_fail(paths)]
    }

    fn overridden_path(&self, pattern: &Pattern) -> Option<Message> {
        let path = sample(pattern);
        overridden(Setting::Paths, pattern, exclusions(&self.paths).filter(|other| other.covers(&path)))
    }
}

fn all_inclusions_fail<'a>(assessed: impl Iterator<Item = (&'a Pattern, Option<Message>)>) -> bool {
    let mut inclusions = assessed.filter(|(pattern, _)| !pattern.is_exclusion()).peekable();
    inclusions.peek().is_some() && inclusions.all(|(_, never)| never.is_some())
}

fn misspelled(option: Setting, pattern: &Pattern) -> Option<Message> {
    let given = given(option, pattern);
    let suggestion = suggestion(option, pattern);
    let problem = " is read as a glob, not as a regular expression or another tool's pattern, so it may never match.";
    (suggestion != given).then(|| message![given, problem, " Did you mean ", suggestion, "?"])
}

fn given(option: Setting, pattern: &Pattern) -> Part {
    Part::List(option, vec![pattern.to_string()])
}

/// The patterns that express what this one probably means.
fn suggestion(option: Setting, pattern: &Pattern) -> Part {
    let (option, glob, is_excluded) = match (option, pattern.glob().split_once('/')) {
        (Setting::Paths, _) => pathspec(pattern.glob())
            .map_or((option, pattern.glob(), false), |(path, is_excluded)| (option, path, is_excluded)),
        (Setting::Refs, _) => (option, pattern.glob(), false),
        (_, Some(("heads", name))) => (Setting::Branches, name, false),
        (_, Some(("tags", name))) => (Setting::Tags, name, false),
        (_, Some(("remotes", rest))) => (option, rest.split_once('/').map_or(pattern.glob(), |(_, name)| name), false),
        (_, Some(("origin", name) | ("*", name @ ("main" | "master")))) => (option, name, false),
        _ => (option, pattern.glob(), false),
    };
    let translate: fn(&str) -> String = if option == Setting::Paths { path_glob } else { ref_glob };
    let sign = if is_excluded || pattern.is_exclusion() { "!" } else { "" };
    let text = format!("{sign}{glob}");
    // The negation of an extended glob, as in `src/!(test)/**`.
    let Some((start, inner, end)) = enclosed(&text, "!(", ')').filter(|(start, ..)| !start.starts_with('!')) else {
        return Part::List(option, vec![format!("{sign}{}", translate(glob))]);
    };
    let exclusion = format!("!{}", translate(&format!("{start}@({inner}){end}")));
    if start.is_empty() && end.trim_matches(['/', '*']).is_empty() {
        return Part::List(option, vec![exclusion]);
    }
    Part::List(option, vec![translate(&format!("{start}*{end}")), exclusion])
}

/// The path in a Git pathspec such as `:!docs` or `:(glob)src/**`, and whether it is excluded.
fn pathspec(glob: &str) -> Option<(&str, bool)> {
    if let Some(("", magic, path)) = enclosed(glob, ":(", ')') {
        return Some((if path.is_empty() { "*" } else { path }, magic.contains("exclude")));
    }
    let rest = glob.strip_prefix(':')?;
    let path = rest.trim_start_matches(['!', '^', '/']);
    (path != rest && !path.is_empty()).then(|| (path, rest[..rest.len() - path.len()].contains(['!', '^'])))
}

/// The text before, between and after the first `open` and the next `close`.
fn enclosed<'a>(text: &'a str, open: &str, close: char) -> Option<(&'a str, &'a str, &'a str)> {
    let (start, rest) = text.split_once(open)?;
    rest.split_once(close).map(|(inner, end)| (start, inner, end))
}

fn impossible_ref(option: Setting, pattern: &Pattern) -> Option<Message> {
    let glob = pattern.glob();
    let is_impossible = ["..", "//", ".lock/", r"\\"].iter().any(|part| glob.contains(part))
        || [".", ".lock"].iter().any(|end| glob.ends_with(end));
    is_impossible.then(|| message![given(option, pattern), " never matches, because Git allows no such ref name."])
}

/// Only these can override another pattern. Matching the others too would compile them all.
fn exclusions(patterns: &[Pattern]) -> impl Iterator<Item = &Pattern> {
    patterns.iter().filter(|pattern| pattern.is_exclusion())
}

/// `covering` are the exclusions that match everything that `pattern` matches.
fn overridden<'a>(
    option: Setting,
    pattern: &Pattern,
    mut covering: impl Iterator<Item = &'a Pattern>,
) -> Option<Message> {
    if pattern.is_exclusion() {
        return None;
    }
    let exclusion = covering.next()?;
    Some(message![
        given(option, pattern),
        format!(" never selects anything, because the exclusion '{exclusion}' wins in any order."),
        " Remove that exclusion, or replace it with narrower ones.",
    ])
}

fn sample(pattern: &Pattern) -> String {
    pattern.glob().replace("**/", "*").replace('*', ANY_TEXT)
}

fn ref_glob(glob: &str) -> String {
    let glob = from_expression(glob);
    // `v.*` and `hotfix.*`, but not `v1.*`, `*-next.*` or `rc.*`.
    let is_word = |start: &str| {
        start.ends_with(char::is_alphabetic)
            && start.chars().all(|c| c.is_alphabetic() || "/-_".contains(c))
            && !start.rsplit(['/', '-', '_']).next().is_some_and(|label| DOTTED_LABELS.contains(&label))
    };
    match glob.split_once(".*") {
        Some((start, end)) if is_word(start) => format!("{start}*{end}"),
        _ => glob,
    }
}

fn path_glob(glob: &str) -> String {
    let is_windows = glob.split('\\').skip(1).any(|rest| rest.starts_with(char::is_alphabetic) && !is_class(rest));
    let glob = from_expression(&if is_windows { glob.replace('\\', "/") } else { glob.to_owned() });
    // `src/.*`, but not `**/.*`, which asks for dotfiles.
    if let Some(directory) = glob.strip_suffix("/.*").filter(|directory| !directory.contains('*')) {
        return format!("{directory}/*");
    }
    // In GitHub Actions, `*.jsx?` makes the x optional.
    match glob.strip_suffix('?').filter(|start| start.ends_with("sx") || start.ends_with("ml")) {
        Some(start) => format!("{}{{,{}}}", &start[..start.len() - 1], &start[start.len() - 1..]),
        None => glob.replace(".ya?ml", ".{yml,yaml}"),
    }
}

/// Whether the text after a backslash starts with a character class such as `d+`.
fn is_class(rest: &str) -> bool {
    rest.starts_with(['d', 'w']) && !rest[1..].starts_with(char::is_alphabetic)
}

/// The closest glob, if this has the syntax of a regular expression.
fn from_expression(original: &str) -> String {
    let mut glob = original.trim_start_matches('^').trim_end_matches('$').to_owned();
    if glob != original || glob.contains(r"\.") {
        glob = Vec::from_iter(glob.split(r"\.").map(|part| part.replace(".*", "*"))).join(".");
    }
    for (expression, replacement) in TRANSLATIONS {
        glob = glob.replace(expression, replacement);
    }
    // A repetition count, as in [0-9]{2}.
    while let Some((start, count, end)) = enclosed(&glob, "]{", '}')
        && count.starts_with(|c: char| c.is_ascii_digit())
        && count.chars().all(|c| c.is_ascii_digit() || c == ',')
    {
        glob = format!("{start}]*{end}");
    }
    let has_alternatives = glob.contains('|') && !glob.contains("[|]");
    if glob != original || has_alternatives || glob.contains(")?") || glob.contains("?(") {
        glob = from_groups(glob).replace("/.*", "/*").replace("]**", "]*");
    }
    if has_alternatives && glob.contains('|') {
        let list = glob.replace('|', ",");
        glob = if list.contains('{') { list } else { format!("{{{list}}}") };
    }
    // `releases?/*`, but not `v?/*`.
    if let Some((start, end)) = glob.split_once("s?/")
        && start.chars().rev().take_while(char::is_ascii_alphabetic).count() >= 3
    {
        glob = format!("{start}{{,s}}/{end}");
    }
    // `release-.*`, but not `v1.*` or `README.*`.
    glob.replace("-.*", "-*").replace("_.*", "_*")
}

/// Replaces parentheses: with braces around alternatives and optional text, and otherwise with nothing.
fn from_groups(mut glob: String) -> String {
    while let Some((head, end)) = glob.split_once(')')
        && let Some((start, inner)) = head.rsplit_once('(')
        && !start.ends_with('\\')
    {
        let inner = inner.replace('|', ",");
        glob = match (start.strip_suffix('?'), end.strip_prefix('?')) {
            (_, Some(end)) => format!("{start}{{{inner},}}{end}"),
            (Some(start), None) => format!("{start}{{{inner},}}{end}"),
            _ if head[start.len()..].contains('|') => format!("{start}{{{inner}}}{end}"),
            _ => format!("{start}{inner}{end}"),
        };
    }
    glob
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(options: &str) -> Vec<String> {
        let mut filter = PushFilter::default();
        for pair in Vec::from_iter(options.split(' ')).chunks(2) {
            match pair[0] {
                "--branch" => filter.refs.branches.push(Pattern::branch(pair[1]).unwrap()),
                "--tag" => filter.refs.tags.push(Pattern::tag(pair[1]).unwrap()),
                "--ref" => filter.refs.refs.push(Pattern::full_ref(pair[1]).unwrap()),
                _ => filter.paths.push(Pattern::path(pair[1]).unwrap()),
            }
        }
        filter.warnings().iter().map(Warning::to_string).collect()
    }

    #[test]
    fn suggestions_match_the_intended_name_and_cause_no_warning() {
        for (option, glob, name) in [
            ("--tag", "[0-9]+.[0-9]+.[0-9]+", "14.1.0"),
            ("--branch", "v[0-9]+.x", "v20.x"),
            ("--tag", r"v\d+\.\d+$", "v10.2"),
            ("--tag", "v?[0-9]*", "1.0"),
            ("--tag", "v[0-9]{1,2}.0", "v12.0"),
            ("--branch", "release-.*", "release-7"),
            ("--branch", "v[0-9].(x|y)", "v1.y"),
            ("--branch", "*/main", "main"),
            ("--branch", "origin/dev", "dev"),
            ("--path", r"src\docs", "src/docs"),
            ("--path", r"^src/.*\.rs$", "src/a.rs"),
            ("--path", "*.jsx?", "a.js"),
            ("--path", "*.ya?ml", "a.yml"),
            ("--path", r".*\.rs", "src/a.rs"),
            ("--path", "*.js?(x)", "a.js"),
            ("--tag", r"v([0-9]+)(-rc)?(\.[0-9])?", "v12.1"),
            ("--tag", "v[0-9]|latest", "latest"),
            ("--branch", "@(main)", "main"),
        ] {
            let warning = warnings(&format!("{option} {glob}")).pop().unwrap_or_else(|| panic!("{glob}"));
            let suggestion = warning.rsplit('\'').nth(1).unwrap();
            assert!(Pattern::path(suggestion).unwrap().matches(name), "{warning}");
            assert_eq!(warnings(&format!("{option} {suggestion}")), [""; 0]);
        }
    }

    #[test]
    fn patterns_that_select_nothing_are_reported() {
        for options in [
            "--path !.github/** --path .github/workflows/ci.yml",
            "--path docs/*.md --path !docs",
            "--branch release/* --branch !*",
            "--tag v* --ref !refs/tags",
            "--tag v1..2",
        ] {
            assert!(warnings(options).concat().contains("never"), "{options}");
        }
    }

    #[test]
    fn ordinary_patterns_cause_no_warning() {
        let refs =
            "--tag v1.* --tag v1.0+build* --tag v[0-9]* --branch release/* --branch !*-rc --branch {a,b} --tag v?";
        let paths = r"--path c++/** --path README.* --path !*.md --path app/(shop)/\[id\] --path **/.* --path +page.ts";
        assert_eq!(warnings(&format!("{refs} {paths}")), [""; 0]);
    }
}
