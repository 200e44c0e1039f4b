//! The builds that scopes and filters demand, as tables.

use serde_json::{Value, json};

use super::*;
use crate::model::builds::Ending::{Excluded, Filtered, OutOfScope, SkipRequested};

const HEAD: Demand = Demand::Build { earlier_commit: None };

fn head_or(commit: &str) -> Demand {
    Demand::Build { earlier_commit: Some(commit.into()) }
}

fn rules(filter: &Value) -> BuildRules {
    let filter = serde_json::from_value(filter.clone()).unwrap();
    BuildRules { is_in_scope: true, filter, pull_requests: ExpectedPullRequests::All }
}

/// A fast-forward of `main` from commit 0. Each commit is a path and a message, and its id is its number.
fn push(commits: &[&str], fields: &Value) -> PushEvent {
    let commit = |(index, text): (usize, &&str)| {
        let (path, message) = text.split_once(' ').unwrap_or((text, ""));
        Commit {
            id: (index + 1).to_string(),
            parents: vec![index.to_string()],
            message: message.into(),
            modified: vec![path.into()],
            files_truncated: path == "?",
            ..Commit::default()
        }
    };
    let commits = Vec::from_iter(commits.iter().enumerate().map(commit));
    let mut push = json!(PushEvent {
        name: "refs/heads/main".into(),
        before: "0".into(),
        after: commits.len().to_string(),
        head_commit: commits.last().cloned(),
        commits,
        ..PushEvent::default()
    });
    push.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_value(push).unwrap()
}

#[test]
fn a_push_needs_a_build_of_its_head_or_of_its_last_commit_that_passes() {
    let none = &json!({});
    let no_docs = &json!({ "paths": ["!docs"] });
    let skip_ci = &json!({ "skip_ci": true });
    let both = &json!({ "paths": ["!docs"], "skip_ci": true });
    let forced = &json!({ "forced": true });
    let combined = &json!({ "reconstructed": true });
    let tag = &json!({ "ref": "refs/tags/v1", "created": true, "commits": [] });
    let rows: &[(&Value, &[&str], &Value, Demand)] = &[
        (none, &["src/a", "docs/a [skip ci]"], none, HEAD),
        (no_docs, &["docs/a", "src/a"], none, HEAD),
        (no_docs, &["src/a", "docs/a"], none, head_or("1")),
        (no_docs, &["src/a", "src/b", "docs/a", "docs/b"], none, head_or("2")),
        (no_docs, &["src/a", "docs/a"], forced, head_or("1")),
        (&json!({ "paths": ["lib/src"] }), &["lib", "docs/a"], none, head_or("1")),
        (no_docs, &["docs/a"], none, Demand::NoBuild(Filtered)),
        (no_docs, &["docs/a"], forced, Demand::NoBuild(Filtered)),
        // The changes are not all known.
        (no_docs, &["src/a", "?"], none, HEAD),
        (no_docs, &["?", "docs/a"], none, head_or("1")),
        (no_docs, &["docs/a"], &json!({ "commits_truncated": true }), HEAD),
        (no_docs, &["docs/a"], &json!({ "forced": true, "commits": [] }), HEAD),
        (no_docs, &["docs/a"], tag, HEAD),
        (skip_ci, &["src/a", "src/b [CI-Skip]"], none, Demand::NoBuild(SkipRequested)),
        (skip_ci, &["src/a [ci-skip]"], tag, Demand::NoBuild(SkipRequested)),
        (skip_ci, &["src/a [ci-skip]", "src/b"], none, HEAD),
        (skip_ci, &["src/a [skip actions]"], none, Demand::NoBuild(SkipRequested)),
        (skip_ci, &["src/a Tidy\n\n\nskip-checks: true"], none, Demand::NoBuild(SkipRequested)),
        (skip_ci, &["src/a ci-skip"], none, HEAD),
        (none, &["src/a [ci-skip]"], none, HEAD),
        (skip_ci, &["src/a", "src/b [skip ci]"], combined, head_or("1")),
        (skip_ci, &["src/a [no ci]", "src/b [ci-skip]"], combined, Demand::NoBuild(SkipRequested)),
        (both, &["src/a", "src/b [skip ci]", "docs/a"], none, head_or("1")),
        (both, &["src/a [skip ci]", "docs/a"], none, Demand::NoBuild(Filtered)),
        (&json!({ "branches": ["stable"] }), &["src/a"], none, Demand::NoBuild(Filtered)),
        (&json!({ "branches": ["*"] }), &["src/a"], tag, Demand::NoBuild(Filtered)),
    ];
    for (filter, commits, fields, expected) in rows {
        let demand = rules(filter).demand(DeliveredChange::Push(&push(commits, fields)));
        assert_eq!(demand, *expected, "{filter} {commits:?} {fields}");
    }
}

#[test]
fn a_push_with_the_marker_of_jenkins_is_still_sent() {
    let filter = rules(&json!({ "skip_ci": true })).filter;
    assert_eq!(filter.check_changes(&push(&["src/a [ci-skip]"], &json!({}))), Ok(()));
}

#[test]
fn a_pull_request_needs_a_build_unless_a_known_fact_fails_a_filter() {
    let unknown = PullRequestFacts::default;
    let into = |branch: &str| PullRequestFacts { base_branch: Some(branch.into()), ..unknown() };
    let changing =
        |paths: &str| PullRequestFacts { paths: Some(paths.split_whitespace().map(Into::into).collect()), ..unknown() };
    let marked = || PullRequestFacts { has_skip_marker: true, ..unknown() };
    for (filter, pull, expected) in [
        (json!({ "branches": ["main"], "paths": ["src"], "skip_ci": true }), unknown(), HEAD),
        (json!({ "skip_ci": true }), marked(), Demand::NoBuild(SkipRequested)),
        (json!({ "skip_deletions": true }), marked(), HEAD),
        (json!({ "paths": ["!docs"] }), changing("docs/a docs/b"), Demand::NoBuild(Filtered)),
        (json!({ "paths": ["!docs"] }), changing("docs/a src/a"), HEAD),
        (json!({ "paths": ["src"] }), changing(""), Demand::NoBuild(Filtered)),
        (json!({ "paths": ["lib/src"] }), changing("lib"), HEAD),
        (json!({}), changing(""), HEAD),
        (json!({ "branches": ["main"] }), into("main"), HEAD),
        (json!({ "branches": ["main"] }), into("stable"), Demand::NoBuild(Filtered)),
        (json!({ "branches": ["!wip/*"], "tags": ["v*"] }), into("main"), HEAD),
        (json!({ "branches": ["!wip/*"] }), into("wip/a"), Demand::NoBuild(Filtered)),
        (json!({ "tags": ["v*"] }), into("main"), HEAD),
        (json!({ "refs": ["refs/heads/main"] }), into("stable"), Demand::NoBuild(Filtered)),
        (json!({ "refs": ["refs/*"], "branches": ["main"] }), into("stable"), HEAD),
        (json!({ "refs": ["refs/tags/*"] }), into("main"), HEAD),
        (json!({ "refs": ["!refs/pull/*"] }), into("main"), HEAD),
    ] {
        assert_eq!(rules(&filter).demand(DeliveredChange::PullRequest(&pull)), expected, "{filter} {pull:?}");
    }
}

#[test]
fn scopes_apply_to_every_change_and_the_choice_of_pull_requests_to_no_push() {
    let push = push(&["src/a"], &json!({}));
    let own = PullRequestFacts::default();
    let fork = PullRequestFacts { is_from_fork: true, ..PullRequestFacts::default() };
    let changes =
        [DeliveredChange::Push(&push), DeliveredChange::PullRequest(&own), DeliveredChange::PullRequest(&fork)];
    for (is_in_scope, pull_requests, endings) in [
        (true, ExpectedPullRequests::All, [None; 3]),
        (true, ExpectedPullRequests::NoForks, [None, None, Some(Excluded)]),
        (true, ExpectedPullRequests::None, [None, Some(Excluded), Some(Excluded)]),
        (false, ExpectedPullRequests::All, [Some(OutOfScope); 3]),
    ] {
        let rules = BuildRules { is_in_scope, filter: PushFilter::default(), pull_requests };
        let expected = endings.map(|ending| ending.map_or(HEAD, Demand::NoBuild));
        assert_eq!(changes.map(|change| rules.demand(change)), expected, "{rules:?}");
    }
}

#[test]
fn only_the_commits_that_the_forge_lists_need_a_build() {
    let push = push(&["src/a", "docs/a", "docs/b"], &json!({ "commits_truncated": true }));
    for (filter, listed, expected) in [
        (json!({}), &["3"][..], HEAD),
        (json!({}), &[], HEAD),
        (json!({ "paths": ["src/**"] }), &["3", "2", "1"], head_or("1")),
        (json!({ "paths": ["src/**"] }), &["3", "2"], Demand::NoBuild(Filtered)),
        (json!({ "paths": ["src/**"] }), &["3", "unknown"], HEAD),
    ] {
        let listed = Vec::from_iter(listed.iter().map(ToString::to_string));
        assert_eq!(rules(&filter).demand(DeliveredChange::ListedPush(&push, &listed)), expected, "{listed:?}");
    }
}
