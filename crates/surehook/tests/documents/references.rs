//! The links, source paths and commands in the documentation exist, as do the pages that the code names.

use std::fs::{read_dir, read_to_string};
use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory as _};
use surehook::Cli;

pub(super) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Reads the checkout's files with these extensions, except hidden and generated ones.
fn files(extensions: &[&str]) -> Vec<(PathBuf, String)> {
    let (mut directories, mut found) = (vec![root()], Vec::new());
    while let Some(directory) = directories.pop() {
        for entry in read_dir(directory).unwrap().map(Result::unwrap) {
            let (path, name) = (entry.path(), entry.file_name().to_string_lossy().into_owned());
            if name.starts_with('.') || ["target", "node_modules", "venv"].contains(&name.as_str()) {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                directories.push(path);
            } else if name.rsplit_once('.').is_some_and(|(_, extension)| extensions.contains(&extension)) {
                let text = read_to_string(&path).unwrap();
                found.push((path, text));
            }
        }
    }
    assert!(!found.is_empty());
    found
}

/// A page without its code blocks.
fn prose(page: &str) -> String {
    page.split("```").step_by(2).collect()
}

fn code_spans(page: &str) -> Vec<String> {
    prose(page).split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

/// Whether the page has this anchor, explicitly or as the slug of a heading.
fn has_anchor(page: &str, anchor: &str) -> bool {
    let slug = |heading: &str| {
        let text = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        text.replace(|c: char| !(c.is_alphanumeric() || "-_".contains(c)), "")
    };
    page.contains(&format!("<a id=\"{anchor}\">"))
        || prose(page).lines().any(|line| line.starts_with('#') && slug(line) == anchor)
}

fn resolves(page: &Path, link: &str) -> bool {
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { page.to_owned() } else { page.parent().unwrap().join(path) };
    target.exists() && (anchor.is_empty() || has_anchor(&read_to_string(target).unwrap(), anchor))
}

/// Returns the first subcommand or long option that does not exist, given the text after `surehook`.
pub(super) fn unknown_word(arguments: &str) -> Option<&str> {
    let root = Cli::command();
    let mut command = &root;
    let mut seen_option = false;
    for word in arguments.split_whitespace().take_while(|word| !["#", "|"].contains(word)) {
        let word = word.trim_end_matches([',', '.', ':', ';', ')', '`']);
        if let Some(option) = word.strip_prefix("--") {
            let option = option.split_once('=').map_or(option, |(name, _)| name);
            seen_option = true;
            let accepts = |command: &Command| command.get_arguments().any(|known| known.get_long() == Some(option));
            if !(["help", "version"].contains(&option) || accepts(command) || accepts(&root)) {
                return Some(word);
            }
        } else if let Some(subcommand) = command.find_subcommand(word) {
            command = subcommand;
        } else if command.has_subcommands() && !seen_option {
            return Some(word);
        }
    }
    None
}

#[test]
fn the_checks_detect_broken_references() {
    let readme = root().join("README.md");
    assert!(resolves(&readme, "#quick-start"));
    assert!(!resolves(&readme, "#quick"));
    assert!(!resolves(&readme, "MISSING.md"));
    assert_eq!(unknown_word("dlq replay ID --json"), None);
    assert_eq!(unknown_word("dlq resend ID"), Some("resend"));
    assert_eq!(unknown_word("dlq replay --listen 80"), Some("--listen"));
}

#[test]
fn relative_links_resolve() {
    let mut broken = Vec::new();
    for (path, text) in files(&["md"]) {
        for (link, _) in prose(&text).split("](").skip(1).filter_map(|rest| rest.split_once(')')) {
            if !link.contains(':') && !resolves(&path, link) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_index_lists_every_page() {
    let docs = root().join("docs");
    let index = read_to_string(docs.join("README.md")).unwrap();
    for directory in ["quick-starts", "guides", "reference", "development"] {
        for entry in read_dir(docs.join(directory)).unwrap() {
            let page = format!("{directory}/{}", entry.unwrap().file_name().to_string_lossy());
            assert!(!page.contains(".md") || index.contains(&format!("]({page})")), "the index lacks {page}");
        }
    }
}

#[test]
fn pages_named_in_source_exist() {
    let readme = root().join("README.md");
    let mut broken = Vec::new();
    for (path, text) in files(&["rs", "sql", "sh", "py", "toml", "yml", "json"]) {
        // These are recorded from releases, whose messages name the pages of their own manuals.
        if path.to_string_lossy().contains("tests/upgrade/format-") {
            continue;
        }
        for (start, _) in text.match_indices("docs/") {
            let mut words = text[start..].split(|c: char| !(c.is_alphanumeric() || "/._-#".contains(c)));
            let link = words.next().unwrap().trim_end_matches('.');
            if link.contains(".md") && !resolves(&readme, link) {
                broken.push(format!("{}: {link}", path.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// A user of the binary has no checkout, so the help gives each page's directory too.
#[test]
fn the_help_locates_each_page_that_it_names() {
    fn all_help(command: &mut Command) -> String {
        let own = command.render_long_help().to_string();
        command.get_subcommands_mut().fold(own, |text, subcommand| text + &all_help(subcommand))
    }
    let help = all_help(&mut Cli::command());
    assert!(help.contains("/docs/guides/apply.md"));
    let mut words = help.split(|c: char| !(c.is_alphanumeric() || "/._-".contains(c)));
    assert_eq!(words.find(|word| word.starts_with("docs/") && word.contains(".md")), None);
}

/// `relative_links_resolve` then checks that they exist.
#[test]
fn paths_in_the_architecture_are_links() {
    let page = read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let mut unlinked = code_spans(&page);
    unlinked.retain(|span| span.contains('/') && !page.contains(&format!("[`{span}`](")));
    assert!(unlinked.is_empty(), "{unlinked:#?}");
}

#[test]
fn documented_commands_and_options_exist() {
    let mut unknown = Vec::new();
    for (path, text) in files(&["md"]) {
        let text = text.replace("\\\n", " ");
        let scripts = text.split("```").filter_map(|block| block.strip_prefix("sh\n"));
        for line in scripts.flat_map(str::lines).map(str::to_owned).chain(code_spans(&text)) {
            if let Some(word) = line.strip_prefix("surehook ").and_then(unknown_word) {
                unknown.push(format!("{}: {word} in `{line}`", path.display()));
            }
        }
    }
    assert!(unknown.is_empty(), "{unknown:#?}");
}
