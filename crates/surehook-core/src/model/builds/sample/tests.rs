//! Tables of samples and their findings.

use jiff::SignedDuration;

use super::*;
use crate::model::builds::status::{CommitStatus, StatusOrigin, StatusState};

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

fn report(context: &str) -> Report {
    let status = CommitStatus {
        status_id: 1,
        sha: String::new(),
        state: StatusState::Success,
        context: context.into(),
        description: None,
        target_url: None,
        creator: "ci".into(),
        created_at: NOW,
    };
    Report { status, origin: StatusOrigin::default() }
}

/// Each head is a kind and its contexts. `main` and `pull` are due, `new` is not yet, and the others need no build.
/// A colon adds a changed file, a skip marker, or that its results are partial. `@` adds a committer.
fn sample(heads: &str) -> RepositorySample {
    let mut sampled = Vec::new();
    for (index, head) in heads.split("; ").enumerate() {
        let (kind, contexts) = head.split_once(' ').unwrap_or((head, ""));
        let (kind, detail) = kind.split_once(':').unwrap_or((kind, ""));
        let (kind, person) = kind.split_once('@').unwrap_or((kind, ""));
        sampled.push(SampledHead {
            person: person.into(),
            has_other_author: person == "forge",
            changed_at: NOW - SignedDuration::from_hours(index as i64),
            branch: "main".into(),
            pull_request: matches!(kind, "pull" | "closed").then_some(index as i64),
            commit: index.to_string(),
            due_at: match kind {
                "main" | "pull" => Some(NOW),
                "new" => Some(Timestamp::MAX),
                _ => None,
            },
            reports: contexts.split_whitespace().map(report).collect(),
            paths: detail.contains('.').then(|| vec![detail.to_owned()]),
            has_skip_marker: detail == "skip",
            is_partial: detail == "partial",
            ..SampledHead::default()
        });
    }
    RepositorySample::new("app", &sampled, &[], &UsualBuilds::default(), &ContextGlob::parse("*").unwrap())
}

fn findings(samples: &[RepositorySample], glob: &str) -> SampleFindings {
    SampleFindings::of(samples, &ContextGlob::parse(glob).unwrap(), NOW)
}

#[test]
fn a_head_is_unbuilt_only_if_its_kind_is_usually_built() {
    for (glob, heads, unbuilt, suggestion) in [
        ("*", "main ci/test", 0, None),
        ("*", "main; parent; parent CI/test", 1, None),
        ("*", "new; parent ci/test", 0, None),
        ("*", "skipped; parent ci/test", 0, None),
        ("*", "main; closed ci/test", 0, None),
        ("*", "main; parent ci/woodpecker/pr/test", 0, None),
        ("*", "main ci/woodpecker/cron/test; parent ci/woodpecker/push/test", 1, None),
        ("*", "main ci/test; pull", 0, None),
        ("*", "pull; closed ci/test", 1, None),
        ("*", "main lint; parent lint test", 0, None),
        ("*", "main Vercel; parent Vercel ci/test", 1, Some("ci/*")),
        ("*", "main app/preview app/test lint", 0, Some("{app/test,lint}")),
        ("vercel", "main ci/test; parent Vercel ci/test", 1, None),
        ("200", "main; parent ci/test deploy/netlify", 1, Some("ci/*")),
        ("200", "main", 0, None),
    ] {
        let found = findings(&[sample(heads)], glob);
        assert_eq!((found.unbuilt.len(), found.suggested_glob.as_deref()), (unbuilt, suggestion), "{glob}: {heads}");
    }
}

#[test]
fn the_first_commit_that_the_alert_does_not_excuse_decides() {
    for (heads, expected) in [
        ("main:README.md; parent ci", None),
        ("main:README.md; parent:docs/a.png; parent ci", None),
        ("main:README.md; parent:a.rs; parent ci", Some("1")),
        ("main:README.md; parent; parent ci", Some("1")),
        ("main:a.rs; parent:README.md; parent ci", Some("0")),
        ("main:README.md; parent ci; parent:a.rs", None),
        ("main:README.md; parent:a.md ci; parent ci", Some("0")),
        ("main:README.md; parent:a.md ci; parent:a.rs", None),
        ("main:skip; parent:a.rs; parent ci", None),
        ("main:partial; parent ci", None),
        ("main:README.md; parent:partial; parent ci", None),
        ("pull:README.md; closed; closed ci", None),
        // Two earlier misses are an excuse, but not for the code beneath.
        ("main@bot:v.py; old ci; old@bot:v.py; old ci; old@bot:v.py", None),
        ("main@bot:v.py; old:v.py; old ci; old@bot:v.py; old ci; old@bot:v.py", Some("1")),
        ("main@bot:v.py; old ci; old@bot:v.py; old; old@bot:v.py", Some("0")),
        ("main@bot:v.py; old@bot:v.py ci; old ci; old@bot:v.py; old ci; old@bot:v.py", Some("0")),
        // Separate merges are misses, but not the commits within one person's push.
        ("main@forge:a.rs; old@forge ci; old@forge:a.rs; old@forge ci; old@forge:a.rs", None),
        ("main@ada:a.rs; old@ada ci; old@ada:a.rs; old@ada ci; old@ada:a.rs", Some("0")),
    ] {
        let head = findings(&[sample(heads)], "*").unbuilt.pop();
        let deciding = head.map(|head| head.unbuilt_ancestor.map_or(head.commit, |ancestor| ancestor.commit));
        assert_eq!(deciding.as_deref(), expected, "{heads}");
    }
}

#[test]
fn a_job_of_the_forge_is_a_build_whatever_its_name() {
    for (trigger, is_built) in [(None, false), (Some(Trigger::Push), true), (Some(Trigger::Unrelated), false)] {
        let mut job = report("preview");
        job.origin.trigger = trigger;
        let head = SampledHead { reports: vec![job], ..SampledHead::default() };
        assert_eq!(head.is_built(&ContextGlob::parse("*").unwrap()), is_built, "{trigger:?}");
    }
}

#[test]
fn a_repository_lacks_ci_only_if_everything_was_read() {
    let named = |name: &str, heads| RepositorySample { name: name.into(), ..sample(heads) };
    let samples = [
        named("app", "main ci/test"),
        named("docs", "main"),
        named("site", "main Vercel"),
        named("legacy", "main jenkins"),
        RepositorySample { is_incomplete: true, ..named("hidden", "main") },
    ];
    let found = findings(&samples, "ci/*");
    assert_eq!(found.without_ci, ["docs", "site"]);
    assert_eq!(found.with_other_ci, ["legacy"]);
}

#[test]
fn a_suggested_glob_matches_its_contexts_and_can_be_quoted() {
    let wanted = ["CI / test (push)", "test (a, b)", "it's {odd}, [very]\\*", "é:1"];
    let text = glob_for(&wanted, &wanted).unwrap();
    let glob = ContextGlob::parse(&text).unwrap();
    assert!(wanted.iter().all(|context| glob.matches(context)), "{text}");
    assert!(!glob.matches("Vercel") && !text.contains('\''), "{text}");
}

#[test]
fn a_preview_is_the_build_only_without_a_ci_server() {
    let named = |name: &str, heads| RepositorySample { name: name.into(), accepts_previews: true, ..sample(heads) };
    let samples = [
        named("app", "main Vercel; parent Vercel ci/test"),
        named("built", "main Vercel"),
        named("lost", "main codecov; parent Vercel"),
        named("only-bots", "main; parent codecov"),
    ];
    let found = findings(&samples, "*");
    assert_eq!(Vec::from_iter(found.unbuilt.iter().map(|head| head.repository.as_str())), ["app", "lost"]);
    assert_eq!(found.without_ci, ["only-bots"]);
}

#[test]
fn the_search_for_a_build_ends_a_month_before_the_head() {
    for (hours_apart, deepest) in [(1, 99), (24, 31), (24 * 7, 7)] {
        let commit = |depth: i64| SampledHead {
            changed_at: NOW - SignedDuration::from_hours(depth * hours_apart),
            ..SampledHead::default()
        };
        let depths = probed_depths(&Vec::from_iter((0..100).map(commit)));
        assert_eq!(depths.last(), Some(&deepest));
        assert!(depths.len() <= 11, "{depths:?}");
    }
}
