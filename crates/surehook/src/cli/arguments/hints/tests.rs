//! The hints for ordinary mistakes, and the commands and options that they name.

use clap::CommandFactory as _;

use super::line::{find_option, value_name};
use super::table::SIMILAR_VERBS;
use super::*;
use crate::cli::commands::Cli;

fn built() -> Command {
    let mut root = Cli::command();
    root.build();
    root
}

fn find<'a>(root: &'a Command, path: &str) -> &'a Command {
    path.split_whitespace().fold(root, |parent, name| parent.find_subcommand(name).expect(path))
}

fn descendants(command: &Command) -> Vec<&Command> {
    std::iter::once(command).chain(command.get_subcommands().flat_map(descendants)).collect()
}

fn error_in(directory: &Path, typed: &str) -> String {
    let words = Vec::from_iter(typed.split(' ').map(String::from));
    let error = Cli::command().try_get_matches_from(["surehook"].into_iter().chain(typed.split(' '))).expect_err(typed);
    let error = add(error, Cli::command(), &words, directory);
    assert_eq!(error.exit_code(), 2, "{typed}");
    error.to_string()
}

fn error(typed: &str) -> String {
    error_in(Path::new("/dev/null"), typed)
}

/// The first command or option in `hint` that does not exist. Options outside backticks must belong to `command`.
fn unknown_word<'a>(root: &Command, command: &Command, hint: &'a str) -> Option<&'a str> {
    hint.split('`').find_map(|part| {
        let arguments = part.strip_prefix("surehook ");
        let mut owner = if arguments.is_some() { root } else { command };
        for word in arguments.unwrap_or(part).split_whitespace() {
            let word = word.trim_end_matches([',', ';', '.']);
            if word.starts_with("--") {
                if find_option(owner, word).is_none() {
                    return Some(word);
                }
            } else if arguments.is_some() && owner.has_subcommands() {
                let Some(child) = owner.find_subcommand(word) else { return Some(word) };
                owner = child;
            }
        }
        None
    })
}

#[test]
fn every_command_and_option_in_the_table_exists() {
    let root = built();
    for (paths, _, hint) in ROWS {
        // A hint for every command can name only the global options, which the root has.
        for path in if paths.is_empty() { &[""][..] } else { *paths } {
            assert_eq!(unknown_word(&root, find(&root, path), hint), None, "{path}: {hint}");
        }
    }
    let serve = find(&root, "serve");
    assert_eq!(unknown_word(&root, serve, "use --port"), Some("--port"));
    assert_eq!(unknown_word(&root, serve, "run `surehook repo clone URL`"), Some("clone"));
    assert_eq!(unknown_word(&root, serve, "run `surehook repo list --listen`"), Some("--listen"));
}

#[test]
fn every_row_is_for_a_mistake_that_can_happen() {
    let root = built();
    for (paths, trigger, _) in ROWS {
        for path in *paths {
            let command = find(&root, path);
            let is_possible = match *trigger {
                Trigger::Command(words) => words.iter().all(|word| command.find_subcommand(word).is_none()),
                Trigger::Flag(flags) => flags.iter().all(|flag| find_option(command, flag).is_none()),
                Trigger::Stray => true,
                Trigger::Invalid(name, _) | Trigger::Missing(name) => {
                    find_option(command, name).is_some()
                        || command.get_positionals().any(|known| value_name(known) == name)
                }
            };
            assert!(is_possible, "{path}: {trigger:?}");
        }
    }
}

#[test]
fn the_lists_of_verbs_and_options_match_the_parser() {
    let root = built();
    let commands = descendants(&root);
    for verbs in SIMILAR_VERBS {
        assert!(commands.iter().any(|command| verbs.contains(&command.get_name())), "{verbs:?}");
    }
    let options = || commands.iter().flat_map(|command| command.get_arguments());
    for (id, flag) in expansion::PATTERN_OPTIONS {
        assert!(options().any(|option| option.get_id() == id && option.get_long() == Some(flag)), "--{flag}");
    }
    for flag in SECRET_OPTIONS {
        assert!(options().any(|option| option.get_long() == Some(flag)), "--{flag}");
    }
}

/// Command lines, each with a part of its hint.
const MISTAKES: &[(&str, &str)] = &[
    ("start", "`surehook serve`"),
    ("--data d logs", "`surehook tail`"),
    ("webhook add ci", "`surehook endpoint add --help`"),
    ("deliveries", "use `surehook delivery`"),
    ("ls", "\n    `surehook endpoint list`\n"),
    ("list endpoints", "before the verb: `surehook endpoint list`\n"),
    ("watch /srv", "`surehook repo watch`"),
    ("endpoint update ci", "use `surehook endpoint set`"),
    ("token delete abcd", "use `surehook token revoke`"),
    ("job stop abcd", "use `surehook job cancel`"),
    ("endpoint ci", "the commands of endpoint are: add, "),
    ("receive ./build.sh", "--exec COMMAND"),
    ("receive --exec make test", "--exec contains spaces"),
    ("serve --port 80", "--listen PORT"),
    ("serve --port=80", "--listen PORT"),
    ("serve 8080", "--listen"),
    ("serve postgres://db/surehook", "--database-url URL"),
    ("serve --log debug", "SUREHOOK_LOG=debug"),
    ("worker --public-url x", "but of `surehook serve`"),
    ("endpoint add ci http://ci.test/", "pass the URL with --url"),
    ("endpoint create ci", "use `surehook endpoint add`"),
    ("repo remove app", "use `surehook repo delete`"),
    ("endpoint add http://ci.test/", "the first value is a name; pass the URL with --url"),
    ("endpoint add ci --url http://ci.test/", "--repo '*' for all"),
    ("endpoint add --name ci", "`surehook endpoint add NAME`"),
    ("endpoint add ci --repo a b", "repeat --repo"),
    ("endpoint add ci --allow-private true", "--allow-private takes no value"),
    ("endpoint add ci --format discord --alerts", "--template"),
    ("endpoint set ci --name other", "cannot be changed"),
    ("endpoint list --format json", "use --json"),
    ("endpoint show", "`surehook endpoint list`"),
    ("endpoint show ci --latest", "but of `surehook endpoint test`"),
    ("token create team/app", "--push REPO"),
    ("repo create app https://git.test/app.git", "`surehook repo follow URL`"),
    ("forge add acme --token t", "--token-file FILE"),
    ("delivery list --pending", "use --state pending"),
    ("dlq replay ci", "--endpoint NAME"),
    ("--repo a event list", "put --repo after the command"),
];

#[test]
fn ordinary_mistakes_get_a_hint_that_names_only_what_exists() {
    let root = built();
    for (typed, expected) in MISTAKES {
        let error = error(typed);
        let (_, tip) = error.rsplit_once("tip: ").unwrap_or_else(|| panic!("{typed}: {error}"));
        assert!(tip.contains(expected), "{typed}: {error}");
        assert!(!error.contains("as a value"), "{typed}: {error}");

        let words = Vec::from_iter(typed.split(' ').map(String::from));
        let hint = tip.split("\n\n").next().unwrap();
        // A hint may repeat the option that was rejected.
        let unknown = unknown_word(&root, Line::read(&root, &words).command, hint);
        assert!(unknown.is_none_or(|word| word.starts_with("--") && typed.contains(word)), "{typed}: {error}");
    }
}

#[test]
fn a_hint_replaces_a_misleading_suggestion_but_a_misspelling_keeps_its_own() {
    assert!(!error("start").contains("storage"));
    assert!(!error("serve --verbose").contains("--version"));
    assert!(error("endpoint lisst").contains("'list'"));
    assert!(error("serve --lisen 80").contains("'--listen'"));
}

#[test]
fn errors_repeat_no_credentials() {
    for typed in [
        "endpoint add ci https://bot:hunter2@ci.test/",
        "endpoint add ci https://ci.test/?token=hunter2",
        "endpoint add ci bot:hunter2@ci.test",
        "endpoint add ci --secret my hunter2",
        "endpoint add --header Authorization: Bearer hunter2",
        "endpoint add ci --header Authorization=hunter2",
        "forge add acme --token=hunter2",
        "serve --database-url host=db password=hunter2",
        "--database-url host=db password=hunter2 doctor",
        "receive --secret my hunter2",
        "postgres://me:hunter2@db/surehook",
    ] {
        let error = error(typed);
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn a_pattern_that_matched_several_files_is_recognized() {
    let directory = tempfile::tempdir().unwrap();
    for name in ["a", "b"] {
        std::fs::write(directory.path().join(name), "").unwrap();
    }
    for typed in ["endpoint add ci --repo a b", "endpoint add --repo a b ci", "token create --push a b"] {
        let error = error_in(directory.path(), typed);
        assert!(error.contains("the shell seems to have replaced a pattern"), "{error}");
    }
    assert!(error_in(directory.path(), "endpoint add ci --repo a c").contains("repeat --repo"));
}

#[test]
fn a_pattern_that_matched_one_file_gets_a_warning_unless_that_is_a_repository() {
    let directory = tempfile::tempdir().unwrap();
    let create = |path: &str| std::fs::create_dir_all(directory.path().join(path)).unwrap();
    let warning = |value: &str| {
        let matches = Cli::command().get_matches_from(["surehook", "endpoint", "set", "ci", "--repo", value]);
        expansion::one_file(&matches, directory.path())
    };
    create(".hidden");
    create("team/app");
    assert!(warning("team").unwrap().ends_with("--repo '*'"));
    assert!(warning("team/app").is_some());
    for value in ["other", "team/*", "", "."] {
        assert_eq!(warning(value), None, "{value}");
    }
    create("team/app/.git");
    assert_eq!(warning("team/app"), None);
    create("second");
    assert_eq!(warning("team"), None);
}
