//! The definition of "passed". `verdicts.txt` has each pair of statuses after a regular history.

use std::borrow::Cow;
use std::sync::LazyLock;

use proptest::prelude::*;

use super::timeline::{Timeline, at, check, row};
use crate::model::builds::ExpectationState::{Finished, Missing};
use crate::model::builds::actions::{ActionsOutlook, JudgedFiles};
use crate::model::builds::keys::UpdateKeys;
use crate::model::builds::record::BuildRecord;
use crate::model::builds::status::StatusState::{Failure, Pending, Success};
use crate::model::builds::status::Trigger;
use crate::model::builds::triggers::{Exclusion, JudgedWorkflow, TriggerVerdict};
use crate::model::builds::{
    BuildState, Due, Judgment, Lack, Queue, RecordedUpdate, RequestedFacts, StoredBuild, UpdateClass, UsualFacts,
    judge, show, step, update_to_judge,
};
use crate::model::pushes::result::{EndpointResult, ProgressResult, PushResult};

const LINT: &str = "Lint / lint (push)";
const TESTS: &str = "Tests / unit (push)";

/// A number of builds in a row, and their contexts.
type Builds<'a> = (usize, &'a [&'a str]);

fn main() -> UpdateClass {
    UpdateClass::DefaultBranch("main".into())
}

fn endpoint(glob: &str, is_usual: bool) -> Timeline {
    let mut timeline = row("").glob(glob);
    timeline.update.class = main();
    if is_usual { timeline.with_precedents(&[main()]) } else { timeline }
}

fn green(timeline: Timeline, contexts: &[&str]) -> Timeline {
    contexts.iter().fold(timeline, |timeline, context| timeline.status(10, "a", context, Success))
}

/// An endpoint whose record has these builds.
fn after(glob: &str, is_usual: bool, history: &[Builds<'_>]) -> Timeline {
    let mut timeline = endpoint(glob, is_usual);
    let builds = history.iter().flat_map(|(times, contexts)| std::iter::repeat_n(*contexts, *times));
    for (second, contexts) in (-1000..).zip(builds) {
        let mut earlier = green(endpoint(glob, is_usual), contexts);
        earlier.usual.record = timeline.usual.record.clone();
        let labeled = earlier.labeled();
        let recorded = labeled.recorded_update(&earlier.update.target, &UpdateKeys::unknown(main()));
        let recorded = recorded.map(|one| RecordedUpdate { commit: second.to_string(), pushed_at: at(second), ..one });
        timeline.usual.record.note_contexts(labeled.all_counted());
        timeline.usual.record.add(&main(), recorded);
    }
    timeline
}

fn due_of(timeline: &Timeline) -> Due {
    timeline.labeled().usually_due(&timeline.update, &UpdateKeys::unknown(main()), &timeline.usual.record)
}

/// The judgments directly after the statuses, and one deadline later.
fn judgments(timeline: &Timeline, due: &Due) -> String {
    let labeled = timeline.labeled();
    let words = [10, 310].map(|seconds| match judge(&labeled, &timeline.update, due, at(seconds)) {
        Judgment::Passed => "passed",
        Judgment::Failed(_) => "failed",
        Judgment::Running(_) => "running",
        Judgment::Unbuilt => "unbuilt",
        Judgment::Awaited(..) => "awaited",
        Judgment::Unconfirmed(_) => "unconfirmed",
    });
    words.join(" ")
}

#[test]
fn a_build_passes_only_with_a_job_of_the_ci_and_all_that_is_due() {
    let both: &[&str] = &["ci/lint", "ci/test"];
    let lint: &[&str] = &["ci/lint"];
    let rows: Vec<(&str, Vec<Builds<'_>>, &[&str], &str)> = vec![
        ("*", vec![], &["tests"], "passed passed"),
        ("*", vec![(20, both)], both, "passed passed"),
        ("ci/*", vec![(2, both)], lint, "passed passed"),
        ("ci/*", vec![(3, both)], lint, "awaited passed"),
        ("ci/*", vec![(20, both)], lint, "awaited unconfirmed"),
        ("ci/lint", vec![(20, both)], lint, "passed passed"),
        ("*", vec![(20, both), (60, lint)], lint, "awaited unconfirmed"),
        ("*", vec![(20, &["lint", "tests"])], &["lint"], "awaited unconfirmed"),
        ("*", vec![(20, &["ci/test", "Review", "Vercel"])], &["ci/test"], "passed passed"),
        ("*", vec![(3, &[LINT, TESTS])], &[LINT], "passed passed"),
        // Only the third build with a new workflow shows a rename.
        ("*", vec![(20, both)], &["ci/lint", "ci/unit"], "awaited unconfirmed"),
        ("*", vec![(20, both), (2, &["ci/lint", "ci/unit"])], &["ci/lint", "ci/unit"], "passed passed"),
        ("{ci/*,codecov/*}", vec![(3, both)], &["codecov/patch"], "awaited unconfirmed"),
        ("c*", vec![(20, &["ci/test", "codecov/patch"])], &["ci/test"], "passed passed"),
        ("c*", vec![], &["codecov/patch"], "awaited unconfirmed"),
        ("codecov/*", vec![], &["codecov/patch"], "passed passed"),
        ("vercel", vec![(3, &["Vercel", "ci/test"])], &["Vercel"], "passed passed"),
    ];
    for (glob, history, contexts, expected) in rows {
        for is_usual in [true, false] {
            let timeline = green(after(glob, is_usual, &history), contexts);
            assert_eq!(
                judgments(&timeline, &due_of(&timeline)),
                expected,
                "{glob} {is_usual} {history:?} {contexts:?}"
            );
        }
    }
}

#[test]
fn a_bystander_proves_nothing_however_often_it_reports_but_its_failure_fails() {
    for context in ["Review", "codecov/patch", "Vercel"] {
        for (is_usual, expected) in [(true, "unbuilt unbuilt"), (false, "awaited unconfirmed")] {
            let reported =
                |state| after("*", is_usual, &[(3, &[TESTS]), (20, &[context])]).status(10, "a", context, state);
            assert_eq!(judgments(&reported(Success), &Due::default()), expected, "{context}");
            assert_eq!(judgments(&reported(Failure), &Due::default()), "failed failed", "{context}");
        }
    }
}

#[test]
fn a_retired_or_filtered_workflow_is_not_due_and_one_that_must_start_is() {
    for (builds, verdict, expected) in [
        (1, Some(TriggerVerdict::Starts), "awaited unconfirmed"),
        (1, Some(TriggerVerdict::Unknown), "passed passed"),
        (20, Some(TriggerVerdict::Unknown), "awaited unconfirmed"),
        (20, Some(TriggerVerdict::Excluded(Exclusion::Refs)), "awaited unconfirmed"),
        (20, Some(TriggerVerdict::Excluded(Exclusion::Paths)), "passed passed"),
        // Its file is deleted or disabled.
        (20, None, "passed passed"),
    ] {
        let mut timeline = green(after("*", true, &[(builds, &[LINT, TESTS])]), &[LINT]);
        let file = |verdict| JudgedWorkflow {
            path: "tests.yml".into(),
            names: vec!["Tests".into()],
            has_run_name: false,
            is_dispatched: false,
            verdict,
        };
        let judged = JudgedFiles { files: Vec::from_iter(verdict.map(file)), ..JudgedFiles::default() };
        let mut due = due_of(&timeline);
        timeline.usual.record.actions_history(&main(), &[]).unwrap().apply_triggers(&mut due, &judged);
        assert_eq!(judgments(&timeline, &due), expected, "{builds} {verdict:?}");

        timeline.usual.record.retire(at(20));
        assert_eq!(judgments(&timeline, &due), "passed passed", "{builds} {verdict:?}");
    }
}

#[test]
fn skipped_jobs_pass_only_beside_one_that_ran() {
    let skipped = || endpoint("*", false).status(10, "a", TESTS, Success).skipped();
    assert_eq!(judgments(&skipped().link("/runs/1"), &Due::default()), "awaited unconfirmed");
    assert_eq!(judgments(&green(skipped().link("/runs/1"), &[LINT]), &Due::default()), "passed passed");
    assert_eq!(judgments(&skipped(), &Due::default()), "unbuilt unbuilt");
    check([
        skipped().expect(300, Missing),
        skipped().link("/runs/1").expect(300, Finished),
        row("it was pending")
            .status(5, "a", TESTS, Pending)
            .status(10, "a", TESTS, Success)
            .skipped()
            .expect(300, Finished),
    ]);
}

#[test]
fn a_later_build_covers_a_push_only_if_it_has_passed() {
    for (own, later, expected) in [
        (&[][..], &["ci/lint", "ci/test"][..], BuildState::Passed),
        (&["codecov/patch"], &["ci/lint", "ci/test"], BuildState::Passed),
        (&[], &["ci/lint"], BuildState::Incomplete),
        (&[], &["codecov/patch"], BuildState::Incomplete),
        (&["ci/lint"], &["ci/lint", "ci/test"], BuildState::Passed),
        (&["ci/lint"], &["ci/lint"], BuildState::Incomplete),
        (&["ci/lint"], &["ci/test"], BuildState::Incomplete),
    ] {
        let pushed = green(after("*", false, &[(20, &["ci/lint", "ci/test"])]), own).push(5, "b");
        let timeline = later.iter().fold(pushed, |timeline, context| timeline.status(20, "b", context, Success));
        let mut labeled = timeline.labeled();
        for update in labeled.facts.later.values_mut() {
            update.class = main();
        }

        let push = &timeline.update.target;
        let update = update_to_judge(&labeled, push).unwrap();
        let due = labeled.usually_due(&update, &UpdateKeys::unknown(main()), &timeline.usual.record);
        let shown = show(push, &labeled, &labeled, (None, None), &due, at(1000));
        assert_eq!(shown.state, expected, "{own:?} {later:?}");
        assert_eq!(shown.covered_by.is_some(), expected == BuildState::Passed, "{own:?} {later:?}");
    }
}

#[test]
fn a_build_that_passes_after_a_failure_does_not_supply_an_absent_workflow() {
    let mut timeline = green(after("*", false, &[(20, &["ci/lint", "ci/test"])]), &["ci/lint"]);
    for (seconds, commit, state) in [(20, "b", Failure), (30, "c", Success)] {
        timeline = timeline.push(seconds, commit).status(seconds + 5, commit, "ci/lint", Success);
        timeline = timeline.status(seconds + 5, commit, "ci/test", state);
    }
    let labeled = timeline.labeled();
    let shown = show(&timeline.update.target, &labeled, &labeled, (None, None), &due_of(&timeline), at(1000));
    assert_eq!(shown.state, BuildState::Incomplete);
}

#[test]
fn a_workflow_on_github_that_must_start_is_due_before_its_first_run() {
    let with_runs = |glob: &str, names: &[&str]| {
        names.iter().zip(1..).fold(endpoint(glob, false), |timeline, (name, id)| {
            timeline.status(10, "a", &format!("Run {id}"), Success).started_by(Trigger::Push).origin(|origin| {
                origin.source = format!("run of workflow {id} for a ref");
                origin.path = Some(format!("{name}.yml"));
            })
        })
    };
    let file = |name: &str, verdict| JudgedWorkflow {
        path: format!("{name}.yml"),
        names: vec![name.into()],
        has_run_name: false,
        is_dispatched: false,
        verdict,
    };
    let starts = TriggerVerdict::Starts;
    for (glob, runs, verdict, disabled, expected) in [
        ("*", &["lint"][..], starts, "", "awaited unconfirmed"),
        ("*", &["lint", "tests"], starts, "", "passed passed"),
        ("*", &["lint"], starts, "tests.yml", "passed passed"),
        ("*", &["lint"], TriggerVerdict::Unknown, "", "passed passed"),
        ("*", &["lint"], TriggerVerdict::Excluded(Exclusion::Paths), "", "passed passed"),
        // A reusable workflow has no trigger for a push.
        ("*", &["lint"], TriggerVerdict::Excluded(Exclusion::Event), "", "passed passed"),
        ("Run*", &["lint"], starts, "", "passed passed"),
    ] {
        let earlier = with_runs(glob, &["lint"]);
        let mut timeline = with_runs(glob, runs);
        timeline.usual.record = BuildRecord::default().for_glob(glob);
        let recorded = earlier.labeled().recorded_update(&earlier.update.target, &UpdateKeys::unknown(main()));
        timeline.usual.record.add(&main(), recorded);

        let history = timeline.usual.record.actions_history(&main(), &[]).unwrap();
        let files = vec![file("lint", starts), file("tests", verdict)];
        let mut judged = JudgedFiles { files, ..JudgedFiles::default() };
        history.remove_disabled(&mut judged, &[disabled.into()], at(20));
        let mut due = Due::default();
        history.apply_triggers(&mut due, &judged);
        assert_eq!(judgments(&timeline, &due), expected, "{glob} {runs:?} {verdict:?} {disabled}");

        timeline.usual.record.retire(at(20));
        assert_eq!(judgments(&timeline, &due), "passed passed", "{glob} {runs:?} {verdict:?} {disabled}");
    }
}

#[test]
fn only_a_usual_workflow_ends_the_page_about_a_branch() {
    for (context, expected) in [("Deploy", Missing), (LINT, Finished)] {
        let timeline = after("*", true, &[(3, &[LINT, TESTS])]).status(900, "a", context, Success);
        let timeline = if context == LINT { timeline } else { timeline.started_by(Trigger::Manual) };
        let mut build = StoredBuild::new(&timeline.update.target, at(900));
        build.expectation.state = Missing;
        let labeled = timeline.labeled();
        assert_eq!(step(&labeled, build, &RequestedFacts::default()).unwrap().next.state, expected, "{context}");
    }
}

/// The result at an endpoint after one deadline check.
fn result_at(timeline: &Timeline, expects_build: bool, seconds: i64) -> EndpointResult {
    let push = &timeline.update.target;
    let labeled = timeline.labeled();
    let usual = UsualFacts {
        learned: Cow::Borrowed(&timeline.usual),
        keys: UpdateKeys::unknown(main()).into(),
        actions: ActionsOutlook::OtherCi,
        is_survey_pending: false,
        is_partly_unreadable: false,
    };
    let queue = Queue::default();
    let requested = RequestedFacts { queue: Some(&queue), usual: Some(usual), rescue: None };
    let build = StoredBuild { is_sent: true, ..StoredBuild::new(push, at(seconds)) };
    let decision = step(&labeled, build, &requested).unwrap();

    let stored = if expects_build { (Some(decision.next), decision.coverage.ending) } else { (None, None) };
    let state = show(push, &labeled, &labeled, stored, &due_of(timeline), at(seconds)).state;
    let (shown, wait) = match state {
        BuildState::Expected if !expects_build => (PushResult::Delivered, ProgressResult::NotSent),
        state => (state.result(), state.wait_result()),
    };
    EndpointResult { shown, wait, expects_build, has_ended: false, awaits_status: shown == PushResult::Delivered }
}

/// The result at an endpoint that expects builds, and whose filters exclude the push.
const WITHOUT_DELIVERY: EndpointResult = EndpointResult {
    shown: PushResult::NotSent,
    wait: ProgressResult::NotSent,
    expects_build: true,
    has_ended: false,
    awaits_status: false,
};

/// Whether lists show the push as passed, and whether `status --wait` succeeds.
fn passes(results: &[EndpointResult]) -> [bool; 2] {
    let shown = results[EndpointResult::decisive(results).unwrap()].shown;
    [shown == PushResult::Passed, EndpointResult::overall(results).unwrap().1 == ProgressResult::Success]
}

/// Each endpoint's glob, whether it expects only usual builds, and its record after a short or a regular history.
static ENDPOINTS: LazyLock<Vec<(&str, bool, BuildRecord)>> = LazyLock::new(|| {
    let contexts: &[&str] = &["ci/lint", "ci/test", "Review", "codecov/patch", "Vercel"];
    let mut endpoints = Vec::new();
    for glob in ["*", "ci/*", "c*"] {
        for (is_usual, builds) in [(true, 3), (true, 20), (false, 3), (false, 20)] {
            endpoints.push((glob, is_usual, after(glob, is_usual, &[(builds, contexts)]).usual.record));
        }
    }
    endpoints
});

proptest! {
    /// `PROPTEST_RNG_SEED` repeats a run.
    #[test]
    fn neither_a_bystanders_success_nor_an_endpoint_without_expectations_lets_a_push_pass(
        endpoints in prop::collection::vec((0..ENDPOINTS.len(), prop::bool::weighted(0.7)), 1..3),
        statuses in prop::collection::vec(
            (
                prop::sample::select(vec!["ci/lint", "ci/test", "buildkite/app", "deploy", "security/snyk"]),
                prop::sample::select(vec![Success, Success, Success, Pending, Failure]),
                prop::bool::weighted(0.2),
            ),
            0..4,
        ),
        bystander in prop::sample::select(vec!["Review", "codecov/patch", "Vercel"]),
        seconds in prop::sample::select(vec![20_i64, 400]),
    ) {
        let report = |mut timeline: Timeline, extra: &[&str]| {
            for &(context, state, is_skipped) in &statuses {
                let is_skipped = is_skipped && state == Success;
                timeline = timeline.status(10, "a", context, state).origin(|origin| origin.is_skipped = is_skipped);
            }
            green(timeline, extra)
        };
        let results = |extra: &[&str], has_plain_endpoint: bool| {
            let mut results = Vec::new();
            for &(index, has_delivery) in &endpoints {
                if !has_delivery {
                    results.push(WITHOUT_DELIVERY);
                    continue;
                }
                let (glob, is_usual, record) = &ENDPOINTS[index];
                let mut timeline = endpoint(glob, *is_usual);
                timeline.usual.record = record.clone();
                results.push(result_at(&report(timeline, extra), true, seconds));
            }
            if has_plain_endpoint {
                results.push(result_at(&report(endpoint("*", false), extra), false, seconds));
            }
            passes(&results)
        };

        let before = results(&[], false);
        prop_assert_eq!(before[0], before[1], "the lists and the command agree");
        prop_assert!(before[0] || results(&[], true) == [false; 2]);

        // The first three builds take an unknown context for a stage. It may end the wait if it is all that is awaited.
        let awaits_only_bystander = |&(index, has_delivery): &(usize, bool)| {
            let (glob, is_usual, record) = &ENDPOINTS[index];
            let mut timeline = endpoint(glob, *is_usual);
            timeline.usual.record = record.clone();
            let timeline = report(timeline, &[]);
            let labeled = timeline.labeled();
            let judgment = judge(&labeled, &timeline.update, &due_of(&timeline), at(seconds));
            has_delivery && matches!(judgment, Judgment::Awaited(Lack::Stages(names), _) if names == [bystander.to_lowercase()])
        };
        if !before[0] && !endpoints.iter().any(awaits_only_bystander) {
            prop_assert_eq!([results(&[bystander], false), results(&[bystander], true)], [[false; 2]; 2]);
        }
    }
}
