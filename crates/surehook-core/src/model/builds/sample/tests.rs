//! Tables of samples and their findings.

use jiff::SignedDuration;

use super::*;
use crate::model::builds::record::BuildRecord;
use crate::model::builds::status::{AWAITS_APPROVAL, CommitStatus, StartFailure, StatusOrigin, StatusState};
use crate::model::builds::{BuildPolicy, ExpectedBuilds};

const NOW: Timestamp = Timestamp::UNIX_EPOCH;

/// A status from two hours ago. After `=`, it is `pending`, pending since `now`, waiting for `approval`, of a run that is
/// `broken`, or of one from the `base` branch.
fn report(text: &str) -> Report {
    let (context, detail) = text.split_once('=').unwrap_or((text, ""));
    let is_pending = matches!(detail, "pending" | "now" | "approval");
    let status = CommitStatus {
        status_id: 1,
        sha: String::new(),
        state: if is_pending { StatusState::Pending } else { StatusState::Success },
        context: context.into(),
        description: (detail == "approval").then(|| AWAITS_APPROVAL.into()),
        target_url: None,
        creator: "ci".into(),
        created_at: if detail == "now" { NOW } else { NOW - SignedDuration::from_hours(2) },
    };
    let origin = StatusOrigin {
        start_failure: (detail == "broken").then_some(StartFailure::InvalidFile),
        is_incidental: detail == "base",
        ..StatusOrigin::default()
    };
    Report { status, origin }
}

/// Each head is a kind and its contexts. `main` and `pull` are due, `new` is not yet, and the others need no build.
/// A colon adds a changed file, a skip marker, a `deletion` of a CI file, or that its results are partial. `@` adds a
/// committer.
fn heads_of(heads: &str) -> Vec<SampledHead> {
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
            result_within: matches!(kind, "main" | "pull").then_some(SignedDuration::from_hours(1)),
            reports: contexts.split_whitespace().map(report).collect(),
            removed_paths: Vec::from_iter((detail == "deletion").then(|| "Jenkinsfile".to_owned())),
            paths: detail.contains('.').then(|| vec![detail.to_owned()]),
            has_skip_marker: detail == "skip",
            is_partial: detail == "partial",
            ..SampledHead::default()
        });
    }
    let mut ids = 1..;
    for head in &mut sampled {
        for (report, id) in head.reports.iter_mut().zip(&mut ids) {
            report.status.status_id = id;
            report.status.sha.clone_from(&head.commit);
        }
    }
    sampled
}

fn sample(heads: &str) -> RepositorySample {
    RepositorySample::new("app", &heads_of(heads), &[], &UsualBuilds::default(), &ContextGlob::parse("*").unwrap())
}

/// The sample for an endpoint with `usual` and `*`.
fn usual_sample(heads: &str, record: BuildRecord) -> RepositorySample {
    let known = UsualBuilds { record: record.for_glob("*"), ..UsualBuilds::default() };
    let mut heads = heads_of(heads);
    known.mark_bystanders(&mut heads);

    let mut sample = RepositorySample::new("app", &heads, &[], &known, &ContextGlob::parse("*").unwrap());
    sample.find_stopped_workflows(&heads, &known);
    sample
}

fn usual_findings(heads: &str) -> SampleFindings {
    findings(&[usual_sample(heads, BuildRecord::default())], "*")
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
fn the_search_for_a_build_reaches_the_oldest_commit_in_few_reads() {
    for (length, reads_max) in [(1, 1), (9, 9), (100, 15), (500, 19)] {
        let depths = probed_depths(&vec![SampledHead::default(); length]);
        assert_eq!(depths.last(), Some(&(length - 1)));
        assert!(depths.len() <= reads_max, "{depths:?}");
    }
}

#[test]
fn a_bystander_is_no_build_where_a_known_ci_server_is_usual() {
    let built = "; old ci/test review".repeat(3);
    let proposed = "; closed ci/test ci/label=base".repeat(3);
    let broken = "the run ci/test executed nothing: its file is invalid";
    for (heads, reason) in [
        (format!("main review{built}"), Some("only review reported")),
        (format!("main scanner{built}"), Some("only scanner reported")),
        (format!("main review{}{built}", "; old review".repeat(5)), Some("only review reported")),
        (format!("pull ci/label=base{proposed}"), Some("only ci/label reported")),
        ("main ci/test=broken; old ci/test".into(), Some(broken)),
        // The CI server skips documentation, has a successor, builds only some changes, or is unknown.
        (format!("main:README.md review; old:a.md review{built}"), None),
        (format!("main drone{}{built}", "; old drone".repeat(2)), None),
        (format!("main review{built}; old review; old review"), None),
        ("main review; old test review; old test review; old test review".into(), None),
        (format!("pull review; closed review{}", "; closed ci/test review; closed review".repeat(3)), None),
        (format!("main ci/test=broken ci/lint{built}"), None),
    ] {
        let found = usual_findings(&heads).unbuilt.pop();
        assert_eq!(found.map(|head| head.reason), reason.map(|reason| Some(reason.into())), "{heads}");
    }

    let mut record = BuildRecord::default();
    record.accept(&["review".into()], NOW);
    assert_eq!(findings(&[usual_sample(&format!("main review{built}"), record)], "*").unbuilt, []);
}

#[test]
fn a_build_is_unfinished_only_if_the_alert_would_report_it() {
    for (heads, is_named) in [
        ("main ci/test=pending", true),
        ("pull ci/lint ci/test=pending", true),
        ("main:README.md; parent ci/test=pending", true),
        ("main ci/test=pending ci/test", false),
        ("main ci/test=now", false),
        ("main ci/deploy=approval ci/test", false),
        ("main ci/test renovate/stability-days=pending", false),
        ("main ci/test; parent ci/test=pending", false),
        ("main ci/test; closed ci/test=pending", false),
        ("main:partial ci/test=pending", false),
        ("pull ci/test tide=pending; closed ci/test; closed ci/test; closed ci/test", false),
        // It is named as unbuilt.
        ("main:a.rs; parent ci/test=pending", false),
    ] {
        let reasons = Vec::from_iter(usual_findings(heads).unfinished.into_iter().filter_map(|head| head.reason));
        assert_eq!(reasons, Vec::from_iter(is_named.then_some("ci/test is pending")), "{heads}");
    }
}

#[test]
fn a_workflow_has_stopped_by_the_rules_of_the_alert() {
    let runs = |count: usize, kind: &str| format!("; {kind} ci/lint ci/test").repeat(count);
    for (latest, earlier, has_stopped) in [
        ("main ci/lint; old ci/lint; old ci/lint", runs(20, "old"), true),
        ("main ci/lint; old ci/lint; old ci/lint", runs(19, "old"), false),
        ("main ci/lint; old ci/lint", runs(20, "old"), false),
        ("main ci/lint; old ci/lint; old:deletion ci/lint", runs(20, "old"), false),
        ("main ci/lint; old:a.md ci/lint; old ci/lint", runs(20, "old"), false),
        ("main:web/a.js ci/lint; old:web/a.js ci/lint; old:web/a.js ci/lint", runs(20, "old:api/a.rs"), false),
        ("main ci/lint ci/new; old ci/lint ci/new; old ci/lint ci/new", runs(20, "old"), false),
    ] {
        let found = usual_findings(&format!("{latest}{earlier}"));
        let names = Vec::from_iter(found.idle_workflows.iter().map(|workflow| workflow.name.as_str()));
        assert_eq!(names, Vec::from_iter(has_stopped.then_some("ci/test")), "{latest}");
    }
}

#[test]
fn a_workflow_that_a_person_has_disabled_is_named_only_beside_a_lack_of_builds() {
    for (heads, disabled_by, is_named) in [
        ("main", Some(DisabledBy::Person), true),
        ("main; parent ci/test", Some(DisabledBy::Person), true),
        ("main ci/lint", Some(DisabledBy::Person), false),
        ("main ci/lint", Some(DisabledBy::Forge), true),
        ("main", None, false),
    ] {
        let workflows = vec![ListedWorkflow { name: "Test".into(), disabled_by }];
        let found = findings(&[RepositorySample { workflows, ..sample(heads) }], "*");
        assert_eq!(found.idle_workflows.len(), usize::from(is_named), "{heads}, {disabled_by:?}");
        assert_eq!((found.without_ci.len(), found.with_idle_ci.len()), (0, usize::from(heads == "main")));
    }
}

#[test]
fn a_kept_head_is_built_only_by_what_usually_builds_it() {
    let policy = BuildPolicy {
        expect_builds: ExpectedBuilds::Usual,
        expect_within_s: Some(300),
        expect_result_within_s: Some(3600),
        ..BuildPolicy::default()
    };
    for (chain, usual_context, expected) in [
        ("main", "ci/test", "missing"),
        ("main review deploy-preview", "ci/test", "missing"),
        ("main ci/test=broken", "ci/test", "missing"),
        ("main:partial", "ci/test", "unknown"),
        ("main review ci/test", "ci/test", "finished 0"),
        ("main ci/test=now", "ci/test", "running 0"),
        ("main ci/test=pending", "ci/test", "missing 0"),
        ("main ci/test; old ci/test", "ci/test", "finished 1"),
        ("main ci/test; old ci/test=pending", "ci/test", "finished 0"),
        ("main drone", "drone", "finished 0"),
        ("main deploy-preview", "drone", "missing"),
        ("main deploy-preview", "deploy-preview", "finished 0"),
    ] {
        let has_usual_ci = usual_context == "ci/test";
        let facts = HeadFacts { usual_context: usual_context.into(), has_usual_ci, ..HeadFacts::default() };
        let mut known = UsualBuilds { record: BuildRecord::default().for_glob("*"), ..UsualBuilds::default() };
        let mut heads = heads_of(chain);
        known.restore(&heads[0], &facts);
        known.mark_bystanders(&mut heads);

        let found = match known.progress_of(&heads, &facts, &policy, NOW) {
            Some((state, Some(status))) => format!("{state} {}", status.sha),
            Some((state, None)) => state.to_string(),
            None => "unknown".to_owned(),
        };
        assert_eq!(found, expected, "{chain}");
    }
}
