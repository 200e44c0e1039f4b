//! Recognizes a pattern that the shell has replaced with file names because it was not quoted.

use std::path::Path;

use clap::ArgMatches;

use super::line::Line;

/// The options that take patterns, by field name and flag.
pub(super) const PATTERN_OPTIONS: [(&str, &str); 11] = [
    ("repo", "repo"),
    ("push", "push"),
    ("read", "read"),
    ("status", "status"),
    ("branches", "branch"),
    ("tags", "tag"),
    ("refs", "ref"),
    ("event_types", "event-type"),
    ("include", "include"),
    ("exclude", "exclude"),
    ("protect", "protect"),
];

/// The hint for a pattern that has matched several files in `directory`, which makes the parser fail.
pub(super) fn several_files(line: &Line<'_>, directory: &Path) -> Option<String> {
    let exists = |word: Option<&str>| word.is_some_and(|word| !word.is_empty() && directory.join(word).exists());
    let expanded = line.options.iter().filter(|typed| exists(typed.value) && exists(typed.next_word));
    let mut flags = expanded.filter_map(|typed| typed.option.get_long());
    // A single file name is an ordinary value of --path, so only this check covers it.
    let flag = flags.find(|flag| *flag == "path" || PATTERN_OPTIONS.iter().any(|(_, known)| known == flag))?;
    Some(format!("the shell seems to have replaced a pattern with file names; quote it, as in --{flag} '*'"))
}

/// The warning for a pattern that has matched one file in `directory`. Such a command line parses, and may succeed.
pub(super) fn one_file(matches: &ArgMatches, directory: &Path) -> Option<String> {
    let leaf = std::iter::successors(Some(matches), |matches| Some(matches.subcommand()?.1)).last()?;
    PATTERN_OPTIONS.iter().find_map(|(id, flag)| {
        let mut values = leaf.try_get_raw(id).ok()??;
        let value = values.find(|value| is_only_match(&directory.join(value)))?.display();
        Some(format!(
            "--{flag} {value} names a local file, so the shell may have expanded a pattern. If you typed one, quote \
             it, as in --{flag} '*'"
        ))
    })
}

/// Whether a star in place of the last part of `path` expands to exactly this path.
fn is_only_match(path: &Path) -> bool {
    // A clone or a bare repository usually has the name of the repository that the user means.
    if !path.exists() || path.join(".git").exists() || path.join("HEAD").exists() {
        return false;
    }
    let Some(Ok(entries)) = path.parent().map(std::fs::read_dir) else { return false };
    let names = entries.flatten().map(|entry| entry.file_name());
    let mut visible = names.filter(|name| !name.as_encoded_bytes().starts_with(b"."));
    visible.next().as_deref() == path.file_name() && visible.next().is_none()
}
