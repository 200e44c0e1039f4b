//! Required statuses, and what too short a history cannot show. The candidate is the commit `a`, which is pushed at 0.

use std::collections::BTreeMap;

use jiff::Timestamp;

use super::{at, main, policy, push, statuses, workflow_path};
use crate::model::builds::keys::UpdateKeys;
use crate::model::builds::record::BuildRecord;
use crate::model::builds::status::Trigger;
use crate::model::builds::triggers::{Exclusion, JudgedWorkflow, TriggerVerdict};
use crate::model::builds::{
    BuildFacts, BuildPolicy, BuildPolicyChange, Due, Judgment, LabeledFacts, Report, Update, UsualBuilds, judge,
};
use crate::model::deployments::DeploymentState::{self, Cleared, Held, Stuck, Waiting};
use crate::model::proof::{ActionsRuns, CandidateHistory, Hold, PushReading, required_hold};

const BOTH: &str = "ci/circleci: build=ok; ci/circleci: test=ok";
const ONLY_BUILD: &str = "ci/circleci: build=ok";

/// A number of builds in a row, and their statuses.
type Builds<'a> = (usize, &'a str);

/// An endpoint, and what it has recorded.
struct Endpoint {
    policy: BuildPolicy,
    record: BuildRecord,
    candidate: Update,
    unsent: BTreeMap<String, Option<Timestamp>>,
    read_at_s: Option<i64>,
}

impl Endpoint {
    fn after(glob: &str, history: &[Builds<'_>]) -> Self {
        let record = BuildRecord::default().for_glob(glob);
        let candidate = push(1, "a", 0);
        let mut endpoint = Self { policy: policy(glob), record, candidate, unsent: BTreeMap::new(), read_at_s: None };

        let builds = history.iter().flat_map(|(times, build)| std::iter::repeat_n(*build, *times));
        for (index, build) in (-100..).zip(builds) {
            let update = push(1, &index.to_string(), 100 * index);
            let labeled = endpoint.label(&update, statuses(build, &update.target.commit_sha, 100 * index));
            endpoint.record.note_contexts(labeled.all_counted());
            endpoint.record.add(&main(), labeled.recorded_update(&update.target, &UpdateKeys::unknown(main())));
        }
        endpoint
    }

    fn label(&self, update: &Update, reports: Vec<Report>) -> LabeledFacts {
        let usual = UsualBuilds::new(&self.policy, Default::default(), self.record.clone());
        BuildFacts::of_update(update.clone(), reports).label(self.policy.clone(), &usual)
    }

    /// The states directly after the last of these statuses, and one deadline later.
    fn states(&self, build: &str) -> [DeploymentState; 2] {
        let Self { policy, record, candidate, unsent, .. } = self;
        let reports = statuses(build, "a", 0);
        let last_s = 10 * reports.len() as i64;
        let labeled = self.label(candidate, reports);
        let due = labeled.usually_due(candidate, &UpdateKeys::unknown(main()), record);

        let results = labeled.results_of(candidate, Due::default(), None);
        let known_until = self.read_at_s.map(at);
        let reading = &PushReading {
            push: candidate.target.clone(),
            results,
            known_until,
            unread_heads: Vec::new(),
            is_missing: false,
        };
        let history = CandidateHistory { policy, candidate, reading, record, unsent: unsent.clone() };

        [last_s, last_s + 300].map(at).map(|now| match judge(&labeled, candidate, &due, now) {
            Judgment::Passed => state(history.lost_stage("app").or(history.wait(now)), policy, now),
            Judgment::Awaited(..) => Waiting,
            other => panic!("{build} is {other:?}"),
        })
    }
}

fn state(hold: Option<Hold>, policy: &BuildPolicy, now: Timestamp) -> DeploymentState {
    hold.map_or(Cleared, |hold| hold.readiness(policy, now).state)
}

#[test]
fn the_gate_waits_one_deadline_until_three_builds_have_passed() {
    let with_bot = "Review=ok; ci/test=ok";
    let rows: &[(&str, &[Builds<'_>], &str, DeploymentState)] = &[
        ("*", &[], "Review=ok", Waiting),
        ("ci/*", &[], "ci/lint=ok", Waiting),
        ("{ci/lint,ci/test}", &[], "ci/lint=ok", Waiting),
        ("*", &[(2, BOTH)], BOTH, Waiting),
        ("*", &[(2, BOTH), (5, "ci/circleci: build=failed")], ONLY_BUILD, Waiting),
        ("*", &[(3, BOTH)], BOTH, Cleared),
        ("ci/test", &[], "CI/Test=ok", Cleared),
        ("test [linux]", &[], "test [linux]=ok", Cleared),
        // The first three builds have taken the bot for a stage.
        ("*", &[(3, with_bot)], with_bot, Cleared),
        ("*", &[(3, with_bot)], "ci/test=ok", Waiting),
    ];
    for (glob, history, build, first) in rows {
        assert_eq!(Endpoint::after(glob, history).states(build), [*first, Cleared], "{glob} {history:?} {build}");
    }

    let mut endpoint = Endpoint::after("*", &[(2, BOTH), (1, ONLY_BUILD)]);
    endpoint.unsent.insert("-98".into(), Some(at(0)));
    assert_eq!(endpoint.states(ONLY_BUILD), [Waiting, Cleared], "the third build is between two stages");

    let mut endpoint = Endpoint::after("*", &[]);
    for (read_at_s, later) in [(309, Waiting), (310, Cleared)] {
        endpoint.read_at_s = Some(read_at_s);
        assert_eq!(endpoint.states("ci/lint=ok"), [Waiting, later], "the forge was read at {read_at_s}");
    }
    endpoint.policy.require_status = vec!["ci/test".into()];
    assert_eq!(endpoint.states("ci/test=ok"), [Cleared, Cleared]);
}

#[test]
fn the_triggers_say_what_is_due_once_every_workflow_that_can_start_has_ended() {
    let file = |name: &str, verdict| JudgedWorkflow {
        path: workflow_path(name),
        names: vec![name.into()],
        has_run_name: false,
        is_dispatched: false,
        verdict,
    };
    let (starts, filtered) = (TriggerVerdict::Starts, TriggerVerdict::Excluded(Exclusion::Paths));
    let lint = "Lint>lint=ok; Lint>=ok";
    for (build, verdict_of_tests, expected) in [
        (lint, filtered, true),
        (lint, starts, false),
        (lint, TriggerVerdict::Unknown, false),
        ("Lint>=ok; Tests>=ok; codecov/patch=running", starts, true),
        ("Lint>=ok; Tests>unit=ok; Tests>=running", starts, false),
        ("Lint>=ok; ci/circleci: build=ok", filtered, false),
        ("Lint / lint (push)=ok", starts, false),
        ("Lint / lint (push)=ok; Tests / unit (pull_request)=ok", starts, false),
        ("Lint / lint (push)=ok; Tests / unit (push)=ok", starts, true),
    ] {
        let files = [file("Lint", starts), file("Tests", verdict_of_tests)];
        let runs = ActionsRuns::of(&push(1, "a", 0), &statuses(build, "a", 0));
        assert_eq!(runs.is_some_and(|runs| runs.are_all(&files)), expected, "{build} with {verdict_of_tests:?}");
    }
}

#[test]
fn a_stage_of_the_last_twenty_builds_is_due_until_it_returns_or_is_dismissed() {
    let rows: &[(&[Builds<'_>], &str, [DeploymentState; 2])] = &[
        (&[(19, BOTH)], ONLY_BUILD, [Waiting, Cleared]),
        (&[(20, BOTH)], ONLY_BUILD, [Waiting, Stuck]),
        (&[(10, BOTH), (2, "ci/circleci: build=failed"), (10, BOTH)], ONLY_BUILD, [Waiting, Stuck]),
        (&[(10, BOTH), (1, ONLY_BUILD), (10, BOTH)], ONLY_BUILD, [Waiting, Cleared]),
        (&[(20, BOTH), (60, ONLY_BUILD)], ONLY_BUILD, [Waiting, Stuck]),
        (&[(20, BOTH), (60, ONLY_BUILD)], BOTH, [Cleared, Cleared]),
    ];
    for (history, build, expected) in rows {
        assert_eq!(Endpoint::after("*", history).states(build), *expected, "{history:?} {build}");
    }

    let mut endpoint = Endpoint::after("*", &[(20, BOTH), (1, ONLY_BUILD)]);
    endpoint.candidate.is_documentation = true;
    assert_eq!(endpoint.states(ONLY_BUILD), [Cleared, Cleared]);
    endpoint.unsent.insert("earlier".into(), None);
    assert_eq!(endpoint.states(ONLY_BUILD), [Waiting, Stuck]);
    endpoint.record.retire(at(5));
    assert_eq!(endpoint.states(ONLY_BUILD), [Cleared, Cleared]);
}

#[test]
fn each_required_context_must_have_succeeded_on_the_commit() {
    let policy = BuildPolicy { require_status: vec!["test".into(), "deploy/staging".into()], ..policy("ci/*") };
    let states = |reports: &[Report]| {
        [100, 400, 4000].map(|seconds| state(required_hold(&policy, &push(1, "a", 0), reports), &policy, at(seconds)))
    };
    for (build, expected) in [
        ("Test=ok; deploy/staging=ok", [Cleared; 3]),
        ("test=failed; test=ok; deploy/staging=ok", [Cleared; 3]),
        ("test=ok", [Waiting, Stuck, Stuck]),
        ("test-unit=ok; deploy/staging=ok", [Waiting, Stuck, Stuck]),
        ("test=running", [Waiting, Waiting, Stuck]),
        ("test=ok; test=running; deploy/staging=ok", [Waiting, Waiting, Stuck]),
        ("CI>test=skipped; deploy/staging=ok", [Held, Stuck, Stuck]),
        ("CI>test=neutral; deploy/staging=ok", [Held, Stuck, Stuck]),
        ("pipeline:test=allowed; deploy/staging=ok", [Held, Stuck, Stuck]),
        ("CI>=ok; test>@workflow_run=ok; deploy/staging=ok", [Cleared; 3]),
        ("test>@workflow_run=ok; CI>=ok; deploy/staging=ok", [Waiting, Stuck, Stuck]),
        ("deploy/staging=failed", [Held; 3]),
        ("CI>test=failed; CI>=ok; deploy/staging=ok", [Held; 3]),
        ("API>test=failed; Web>test=ok; deploy/staging=ok", [Held; 3]),
    ] {
        assert_eq!(states(&statuses(build, "a", 0)), expected, "{build}");
    }

    // The first status is that of another ref. The run of a pull request can be a fork's, and tests a merge.
    for (build, trigger, expected) in [
        ("CI>test=ok; deploy/staging=ok", Trigger::Push, Cleared),
        ("CI>test=ok; deploy/staging=ok", Trigger::PullRequest, Waiting),
        ("Topic>test=failed; CI>test=ok; deploy/staging=ok", Trigger::Push, Cleared),
    ] {
        let mut reports = statuses(build, "a", 0);
        reports[0].origin.branch = Some("topic".into());
        reports[0].origin.trigger = Some(trigger);
        assert_eq!(states(&reports)[0], expected, "{build} for {trigger:?}");
    }
}

#[test]
fn required_contexts_are_names_and_need_a_gate() {
    let set = |policy: BuildPolicy, names: &[&str]| {
        let require_status = Some(names.iter().map(ToString::to_string).collect());
        let changed = policy.changed(BuildPolicyChange { require_status, ..BuildPolicyChange::default() });
        changed.ok().map(|policy| policy.require_status.join(","))
    };
    assert_eq!(set(policy("*"), &[" ci/test ", "CI/Test", "lint"]).as_deref(), Some("ci/test,lint"));
    assert_eq!(set(policy("*"), &["none"]).as_deref(), Some(""));
    for names in [&[""][..], &["ci/*"], &["a\nb"], &["none", "lint"]] {
        assert_eq!(set(policy("*"), names), None, "{names:?}");
    }
    assert_eq!(set(BuildPolicy::default(), &["lint"]), None);
}
