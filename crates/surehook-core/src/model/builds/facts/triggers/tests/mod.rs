//! The expected verdicts follow GitHub's documentation. The interoperability tests compare the reader with Gitea.

mod cost;

use std::fmt::Write as _;

use super::ActionsDialect::{Gitea, Github};
use super::Exclusion::{Event, Paths, Refs, Types};
use super::TriggerVerdict::{Excluded, Starts, Unknown};
use super::*;

fn parse(on: &str) -> WorkflowFile {
    WorkflowFile::parse(".github/workflows/ci.yml", Some(&format!("on: {on}\njobs: {{}}\n")))
}

fn judge(
    file: &WorkflowFile,
    dialect: ActionsDialect,
    event: &TriggerEvent,
    files: Option<&ChangedFiles>,
) -> TriggerVerdict {
    file.judge(dialect, event, files, &mut MatchBudget::default())
}

fn names(text: &str) -> Vec<String> {
    text.split_whitespace().map(String::from).collect()
}

/// `update` is `NAME`, `tag NAME`, `pull TARGET` or `reopened TARGET`. It modifies `paths`, which are unknown if empty.
fn verdict(on: &str, update: &str, paths: &str) -> TriggerVerdict {
    let event = match update.split_once(' ') {
        None => TriggerEvent::Branch(update.into()),
        Some(("tag", name)) => TriggerEvent::Tag(name.into()),
        Some((action, target)) => {
            TriggerEvent::PullRequest { target: target.into(), stack_base: None, is_new_head: action == "pull" }
        }
    };
    judge(&parse(on), Github, &event, ChangedFiles::of_diff(Vec::new(), Vec::new(), names(paths)).as_ref())
}

#[test]
fn the_verdict_names_the_filter_that_excludes_an_update() {
    for (on, update, paths, expected) in [
        ("push", "main", "", Starts),
        ("[pull_request, push]", "tag v1", "", Starts),
        ("{push: , schedule: [{cron: '0 0 * * *'}]}", "main", "", Starts),
        ("pull_request_target", "pull main", "a", Excluded(Event)),
        ("{push: {branches: 1.10}}", "1.10", "", Starts),
        ("{push: {branches: [main]}}", "topic", "a", Excluded(Refs)),
        ("{push: {branches: ['**']}}", "tag v1", "", Excluded(Event)),
        ("{push: {tags-ignore: [v0]}}", "main", "a", Excluded(Event)),
        ("{push: {branches-ignore: ['wip/**']}}", "main", "a", Starts),
        ("{push: {branches: [other], paths: ['src/**']}}", "main", "a", Excluded(Refs)),
        ("{push: {paths: ['src/**']}}", "tag v1", "", Starts),
        ("{push: {paths: ['src/**']}}", "main", "README.md", Excluded(Paths)),
        ("{push: {paths: ['src/**']}}", "main", "", Unknown),
        ("{push: {paths-ignore: ['docs/**']}}", "main", "docs/a docs/b", Excluded(Paths)),
        ("{push: {paths-ignore: ['docs/**']}}", "main", "docs/a b", Starts),
        ("{push: {paths: ['*.md', '!README.md']}}", "main", "README.md", Excluded(Paths)),
        ("{push: {paths: ['*.md', '!README.md', 'README*']}}", "main", "README.md", Starts),
        ("{pull_request: {branches: [main]}}", "pull topic", "a", Excluded(Refs)),
        ("{pull_request: {types: [labeled]}}", "pull main", "a", Excluded(Types)),
        ("{pull_request: {types: [opened, synchronize]}}", "pull main", "a", Starts),
        ("{pull_request: {types: [opened]}}", "pull main", "a", Unknown),
        ("pull_request", "reopened main", "a", Unknown),
        ("{pull_request: {paths: ['src/**']}}", "reopened main", "a", Excluded(Paths)),
    ] {
        assert_eq!(verdict(on, update, paths), expected, "{on} for {update} with {paths}");
    }
}

#[test]
fn patterns_match_as_in_actions() {
    for (pattern, matching, others) in [
        ("feature/*", "feature/a", "feature/a/b feature"),
        ("feature/**", "feature/a feature/a/b", "features/a"),
        ("*", "main", "a/b"),
        ("**.js", "a.js src/a.js", "a.jsx ajs"),
        ("**/README.md", "README.md a/b/README.md", "aREADME.md"),
        ("src/**/*.c", "src/a.c src/a/b.c", "a/src/b.c"),
        ("*.jsx?", "a.js a.jsx", "a.jsxx"),
        ("v[12].[0-9]+.[0-9]+", "v1.10.1 v2.0.0", "v3.0.0 v1..0 v1x0x0"),
        ("*a*b*c*d*e*f*g*h*", "abcdefgh xaxbcdefghx", "abcdefg a/bcdefgh"),
        ("(é)|$", "(é)|$", "é"),
    ] {
        for (names, expected) in [(matching, Starts), (others, Excluded(Refs))] {
            for name in names.split(' ') {
                assert_eq!(
                    verdict(&format!("{{push: {{branches: ['{pattern}']}}}}"), name, ""),
                    expected,
                    "{pattern} {name}"
                );
            }
        }
    }
}

#[test]
fn a_doubtful_trigger_is_unknown() {
    for filters in [
        "{branch: [other]}",
        "{paths: [a], paths-ignore: [b]}",
        "{paths: []}",
        "{paths: }",
        "{paths: ['!a']}",
        "{paths-ignore: ['**', '!a']}",
        "{paths: ['/src/**']}",
        "{paths: ['src/']}",
        "{paths: ['*.{js,ts}']}",
        "{paths: ['*.jsx?']}",
        "{branches: ['[z-a]']}",
        "{branches: ['*+']}",
        "{branches: ['[a-c-e]']}",
        "{branches: [a], branches: [b]}",
        "{branches: !!seq [a]}",
        "{branches: [a]",
        "[main]",
    ] {
        assert_eq!(verdict(&format!("{{push: {filters}}}"), "main", "README.md"), Unknown, "{filters}");
    }
}

#[test]
fn only_github_reads_an_anchor_in_a_trigger() {
    let file = parse("{pull_request: {branches: &all [other]}, push: {branches: *all}}");
    let main = TriggerEvent::Branch("main".into());
    assert_eq!([Github, Gitea].map(|dialect| judge(&file, dialect, &main, None)), [Excluded(Refs), Unknown]);
    assert_eq!(judge(&parse("push\nenv: &shared {}"), Gitea, &main, None), Starts);
}

#[test]
fn another_event_can_make_gitea_ignore_a_file() {
    for (event, expected) in [
        ("workflow_dispatch: {inputs: {version: {type: string}}}", Starts),
        ("workflow_call: {inputs: {version: {type: string}}}", Unknown),
        ("schedule: [{cron: '0 0 * * *'}]", Starts),
        ("schedule: ['0 0 * * *']", Unknown),
    ] {
        let file = parse(&format!("{{push: , {event}}}"));
        assert_eq!(judge(&file, Gitea, &TriggerEvent::Branch("main".into()), None), expected, "{event}");
    }
}

#[test]
fn a_file_that_only_some_diffs_have_starts_no_workflow_for_certain() {
    let diff = |added, removed| ChangedFiles::of_diff(names(added), names(removed), Vec::new());
    let either = |one, other| Some(diff(one, "")?.or(diff(other, "")?));
    let many = String::from_iter((0..=CHANGED_FILES_MAX).map(|number| format!("src/{number} ")));
    for (files, expected) in [
        (diff("", "src/a"), Starts),
        (diff("old/a", "src/a"), Unknown),
        (diff(&many, ""), Unknown),
        (either("src/a", "src/a b"), Starts),
        (either("b", "src/a b"), Unknown),
        (either("b", "b c"), Excluded(Paths)),
        (ChangedFiles::of_list(&names("b")), Excluded(Paths)),
        (ChangedFiles::of_list(&names("b .github/workflows/ci.yml")), Unknown),
    ] {
        let verdict =
            judge(&parse("{push: {paths: ['src/**']}}"), Github, &TriggerEvent::Branch("main".into()), files.as_ref());
        assert_eq!(verdict, expected, "{files:?}");
    }
}

#[test]
fn a_file_beyond_the_limits_is_unknown_and_aliases_are_not_expanded() {
    let aliases = |levels: usize| {
        let mut text = "push\na0: &a0 [x]\n".to_owned();
        for level in 1..=levels {
            writeln!(text, "a{level}: &a{level} [*a{0}, *a{0}]", level - 1).unwrap();
        }
        text
    };
    for (on, expected) in [
        (aliases(50), Starts),
        (aliases(51), Unknown),
        (format!("push\na: {}{}", "[".repeat(40), "]".repeat(40)), Unknown),
        (format!("push\n#{}", "x".repeat(WORKFLOW_BYTES_MAX)), Unknown),
        ("push\njobs: {}\n---\non: push".to_owned(), Unknown),
    ] {
        assert_eq!(verdict(&on, "main", "a"), expected, "{on:.60}");
    }
}
