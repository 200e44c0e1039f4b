//! The forge's verdict on a run comes before the statuses of its jobs.

use surehook_outbox::model::send_mode::SendMode;

use super::timeline::{Timeline, at, check, row};
use crate::model::builds::ExpectationState::{Finished, Running};
use crate::model::builds::keys::UpdateKeys;
use crate::model::builds::status::StatusState::{self, Error, Failure, Pending, Success};
use crate::model::builds::status::{AWAITS_APPROVAL, Caveat, Trigger, UnstartedJob};
use crate::model::builds::{Judgment, RecordedUpdate, UpdateClass, judge, judge_for_deployment};

const RUN: i64 = 1_000_000;
const QUEUE: &str = "gh-readonly-queue/main/pr-7-abc";

/// Reports as GitHub Actions do, for the workflow `CI` on `main`.
impl Timeline {
    /// A job of the run [`RUN`], which has taken a second unless it is pending.
    fn job(self, seconds: i64, name: &str, state: StatusState) -> Self {
        self.status(seconds, "a", name, state).of("main").started_by(Trigger::Push).origin(|origin| {
            origin.source = "workflow 1 for a ref".into();
            origin.run_id = Some(seconds);
            origin.parent_run_id = Some(RUN);
            origin.started_at = Some(at(seconds - 1));
        })
    }

    /// The state of the attempt that has started at `started_s`.
    fn attempt(self, started_s: i64, seconds: i64, state: StatusState) -> Self {
        self.status(seconds, "a", "CI", state).of("main").started_by(Trigger::Push).origin(|origin| {
            origin.source = "run of workflow 1 for a ref".into();
            origin.run_id = Some(RUN);
            origin.started_at = Some(at(started_s));
        })
    }

    /// Adds the builds of these timelines to the record, oldest first.
    fn after(mut self, builds: &[fn(Timeline) -> Timeline]) -> Self {
        let (glob, class) = (self.labeled().policy.context().to_owned(), self.update.class.clone());
        for (second, build) in (-1000..).zip(builds) {
            let earlier = build(row("").glob(&glob));
            let recorded =
                earlier.labeled().recorded_update(&earlier.update.target, &UpdateKeys::unknown(class.clone()));
            let recorded =
                recorded.map(|one| RecordedUpdate { commit: second.to_string(), pushed_at: at(second), ..one });
            self.usual.record.add(&class, recorded);
        }
        self
    }

    /// The judgments after 100 s, after the start deadline, and after the deadline for a result. Equal ones are joined.
    fn judgments(self) -> String {
        let timeline = self.result_within(3600);
        let labeled = timeline.labeled();
        let keys = UpdateKeys::unknown(timeline.update.class.clone());
        let due = labeled.usually_due(&timeline.update, &keys, &timeline.usual.record);

        let judge = if labeled.policy.send == SendMode::IfPassed { judge_for_deployment } else { judge };
        let judged = |seconds| match judge(&labeled, &timeline.update, &due, at(seconds)) {
            Judgment::Passed => "passed".to_owned(),
            Judgment::Failed(status) => format!("failed {}", status.context),
            Judgment::Running(status) => format!("running {}", status.context),
            Judgment::Unbuilt => "unbuilt".to_owned(),
            Judgment::Awaited(..) => "awaited".to_owned(),
            Judgment::Unconfirmed(_) => "unconfirmed".to_owned(),
        };
        let mut words = Vec::from([100, 1000, 5000].map(judged));
        words.dedup();
        words.join(", ")
    }
}

fn with_glob(glob: &str) -> Timeline {
    row("").glob(glob)
}

#[test]
fn a_failure_counts_only_while_its_run_can_fail_because_of_it() {
    let flaky = |glob| with_glob(glob).job(10, "test", Success).job(20, "test-nightly", Failure);
    let cancelled = |glob| with_glob(glob).job(10, "test (${{ matrix.os }})", Error).attempt(1, 11, Error);
    let rerun = |glob| cancelled(glob).attempt(30, 30, Pending).job(40, "test (linux)", Success);
    let other_run =
        |timeline: Timeline| timeline.attempt(30, 40, Success).origin(|origin| origin.run_id = Some(RUN + 1));
    let rows = [
        (flaky("*").attempt(1, 21, Success), "passed"),
        (flaky("test*").attempt(1, 21, Success), "passed"),
        (flaky("{test,*-nightly}").attempt(1, 21, Success), "passed"),
        (flaky("{test,Test-Nightly}").attempt(1, 21, Success), "failed test-nightly"),
        (flaky("*-nightly").attempt(1, 21, Success), "failed test-nightly"),
        (flaky("*").attempt(1, 5, Pending), "failed test-nightly"),
        (flaky("test*").attempt(1, 21, Failure), "failed test-nightly"),
        (flaky("test*"), "failed test-nightly"),
        // The list of runs lags, and shows the attempt before the failure.
        (flaky("*").attempt(1, 15, Success), "failed test-nightly"),
        // A pipeline that is blocked has no verdict yet.
        (flaky("*").attempt(1, 21, Success).described(AWAITS_APPROVAL), "failed test-nightly"),
        // A later run, as for a label, may not have run the job.
        (other_run(flaky("test*").attempt(1, 21, Failure)), "failed test-nightly"),
        // A rerun of another job leaves this one failed.
        (flaky("test*").attempt(1, 21, Failure).attempt(30, 30, Pending), "failed test-nightly"),
        (rerun("*"), "running CI"),
        (rerun("*").attempt(30, 41, Success), "passed"),
        (rerun("test*").attempt(30, 41, Success), "passed"),
        (rerun("*").attempt(30, 41, Failure), "failed CI"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
    check([rerun("*").expect(50, Running).attempt(30, 60, Success).expect(5000, Finished)]);
}

#[test]
fn a_result_without_a_verdict_neither_fails_nor_passes() {
    let with = |timeline: Timeline, name, caveat| {
        timeline.job(20, name, Success).origin(|origin| origin.caveat = Some(caveat))
    };
    let tested = |glob| with_glob(glob).job(10, "test", Success);
    let rows = [
        (with(with_glob("*"), "scan", Caveat::Neutral), "awaited, unconfirmed"),
        (with(tested("*"), "scan", Caveat::Neutral), "passed"),
        (with(tested("*").job(11, "scan", Failure), "scan", Caveat::Neutral), "passed"),
        (with(tested("*"), "lint", Caveat::AllowedFailure), "passed"),
        (with(tested("{test,lint}"), "lint", Caveat::AllowedFailure), "failed lint"),
        (with(tested("{test,lint}"), "lint", Caveat::AllowedFailure).job(30, "lint", Success), "passed"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
    check([with(row("it opens no page"), "scan", Caveat::Neutral).expect(5000, Finished)]);
}

/// `test-e2e` needs `build`, and `deploy` waits for the result.
fn whole(timeline: Timeline) -> Timeline {
    let tested = timeline.job(10, "test-unit", Success).job(20, "build", Success).job(30, "test-e2e", Success);
    tested.job(40, "deploy", Success).attempt(1, 41, Success)
}

fn without_e2e(timeline: Timeline) -> Timeline {
    timeline.job(5, "build", Success).job(10, "test-unit", Success).attempt(1, 11, Success)
}

fn broken(timeline: Timeline) -> Timeline {
    let failed = timeline.job(10, "test-unit", Success).job(20, "build", Failure);
    failed.job(21, "test-e2e", Success).skipped().attempt(1, 22, Failure)
}

#[test]
fn a_usual_job_is_awaited_while_its_run_can_still_start_it() {
    let started = |history: &[fn(Timeline) -> Timeline]| {
        with_glob("test-*").after(history).attempt(1, 2, Pending).job(10, "test-unit", Success)
    };
    let building = |history: &[fn(Timeline) -> Timeline]| started(history).job(11, "build", Pending);
    let built = || building(&[whole]).job(20, "build", Success);
    let mut dismissed = building(&[whole]);
    dismissed.usual.record.retire(at(20));
    let rows = [
        (building(&[whole]), "awaited, unconfirmed"),
        (dismissed, "passed"),
        (building(&[whole, without_e2e, without_e2e]), "awaited, unconfirmed"),
        (building(&[whole, broken, broken, broken]), "awaited, unconfirmed"),
        (building(&[whole, without_e2e, without_e2e, without_e2e]), "passed"),
        (building(&[whole]).described(AWAITS_APPROVAL), "running build"),
        (built().job(30, "test-e2e", Success).job(31, "deploy", Pending), "passed"),
        (built().job(30, "test-e2e", Success).skipped().job(31, "deploy", Pending), "passed"),
        (built().attempt(1, 21, Success), "passed"),
        // The job was renamed or removed, and `deploy` must not wait for itself.
        (built().job(31, "deploy", Pending), "awaited, passed"),
        (built().job(31, "deploy", Failure).attempt(1, 32, Failure), "passed"),
        (broken(with_glob("test-*").after(&[whole])), "failed build"),
        // It does not run for every change.
        (broken(with_glob("test-*").after(&[whole, without_e2e])), "passed"),
        (broken(with_glob("test-unit").after(&[whole])), "passed"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
    check([building(&[whole]).result_within(3600).expect(5000, Finished)]);
}

#[test]
fn the_merge_queues_build_counts_if_the_push_skips_every_job() {
    let queued = |branch, state| {
        let job =
            with_glob("*").job(-60, "test", state).of(branch).origin(|origin| origin.parent_run_id = Some(RUN - 1));
        job.attempt(-70, -59, state).of(branch).origin(|origin| origin.run_id = Some(RUN - 1))
    };
    let skipped = |timeline: Timeline| timeline.job(10, "test", Success).skipped().attempt(1, 11, Success).skipped();
    let rows = [
        (skipped(queued(QUEUE, Success)), "passed"),
        (skipped(queued(QUEUE, Success).attempt(1, 1, Pending)), "passed"),
        (skipped(queued(QUEUE, Failure)), "awaited, unconfirmed"),
        (skipped(queued(QUEUE, Pending)), "awaited, unconfirmed"),
        (skipped(queued("topic", Success)), "awaited, unconfirmed"),
        (skipped(queued("gh-readonly-queue/stable/pr-7-abc", Success)), "awaited, unconfirmed"),
        (queued(QUEUE, Success).job(10, "test", Failure), "failed test"),
        (queued(QUEUE, Success), "unbuilt"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
}

#[test]
fn a_run_that_accompanies_a_pull_request_does_not_replace_the_tests_of_its_previous_head() {
    fn run(timeline: Timeline, id: i64, is_incidental: bool) -> Timeline {
        timeline
            .pull_request(false)
            .status(10, "a", &format!("Run {id}"), Success)
            .started_by(Trigger::PullRequest)
            .origin(|origin| {
                origin.source = format!("run of workflow {id} for a pull request");
                origin.is_incidental = is_incidental;
            })
    }
    let labeled: fn(Timeline) -> Timeline = |timeline| run(timeline, 1, true);
    let tested: fn(Timeline) -> Timeline = |timeline| run(timeline, 2, false);
    let other_tested: fn(Timeline) -> Timeline = |timeline| {
        let mut other = run(timeline, 2, false);
        other.update.target.ref_name = "refs/pull/2/head".into();
        other
    };
    let after = |history: &[fn(Timeline) -> Timeline]| labeled(with_glob("*").pull_request(false).after(history));
    let rows = [
        (after(&[tested]), "awaited, unconfirmed"),
        (after(&[tested, labeled]), "awaited, unconfirmed"),
        (tested(after(&[tested])), "passed"),
        // Such a run can be a repository's only test.
        (after(&[labeled]), "passed"),
        (after(&[other_tested]), "passed"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
}

#[test]
fn a_job_that_has_only_started_after_the_request_is_not_awaited() {
    fn waiting(timeline: Timeline) -> Timeline {
        timeline.deploying().attempt(1, 2, Pending).job(10, "test-unit", Success).job(11, "deploy", Pending)
    }
    fn smoke_tested(timeline: Timeline, state: StatusState) -> Timeline {
        waiting(timeline).requested().job(20, "deploy", Success).job(30, "test-smoke", state).attempt(1, 31, state)
    }
    let history: [fn(Timeline) -> Timeline; 2] =
        [|timeline| smoke_tested(timeline, Success), |timeline| smoke_tested(timeline, Failure)];
    assert_eq!(waiting(with_glob("test-*").deploying().after(&history)).judgments(), "passed");
}

#[test]
fn a_blocked_pipeline_holds_a_deployment_only_through_a_usual_job() {
    fn pipeline(timeline: Timeline, blocked_jobs: &[&str]) -> Timeline {
        let reported = timeline.attempt(1, 50, Success).origin(|origin| {
            origin.source = "pipeline ".into();
            let unstarted =
                |name: &&str| UnstartedJob { name: (*name).into(), source: String::new(), is_manual: false };
            origin.unstarted_jobs = blocked_jobs.iter().map(unstarted).collect();
        });
        if blocked_jobs.is_empty() { reported } else { reported.described(AWAITS_APPROVAL) }
    }
    fn linted(timeline: Timeline) -> Timeline {
        timeline.deploying().job(10, "lint", Success)
    }
    let tested: fn(Timeline) -> Timeline = |timeline| pipeline(linted(timeline).job(20, "test", Success), &[]);
    let blocked: fn(Timeline) -> Timeline = |timeline| pipeline(linted(timeline), &["test"]);
    let before_notify: fn(Timeline) -> Timeline = |timeline| pipeline(linted(timeline), &["notify"]);
    let notified: fn(Timeline) -> Timeline =
        |timeline| pipeline(pipeline(linted(timeline), &["notify"]).requested().job(60, "notify", Success), &[]);
    let after = |history: &[fn(Timeline) -> Timeline]| with_glob("*").deploying().after(history);
    let rows = [
        (blocked(after(&[tested])), "awaited, unconfirmed"),
        (blocked(after(&[tested, blocked, blocked, blocked])), "awaited, unconfirmed"),
        (blocked(after(&[tested])).with_own_webhook(), "passed"),
        (tested(after(&[tested])), "passed"),
        // Its rules have left `test` out of this pipeline.
        (before_notify(after(&[tested])), "passed"),
        (before_notify(after(&[before_notify])), "passed"),
        (before_notify(after(&[notified])), "passed"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
}

#[test]
fn a_deployment_waits_for_the_workflow_that_usually_follows_the_build() {
    fn image(timeline: Timeline, started_s: i64, state: StatusState) -> Timeline {
        timeline.status(started_s + 5, "a", "Image", state).of("main").started_by(Trigger::Unrelated).origin(|origin| {
            origin.source = "run of workflow 2 for a different event".into();
            origin.run_id = Some(RUN + started_s);
            origin.event = Some("workflow_run".into());
            origin.started_at = Some(at(started_s));
        })
    }
    fn tested(timeline: Timeline) -> Timeline {
        timeline.deploying().attempt(1, 20, Success)
    }
    let followed: fn(Timeline) -> Timeline = |timeline| image(tested(timeline), 21, Success);
    let waited: fn(Timeline) -> Timeline =
        |timeline| image(image(tested(timeline), 21, Pending).requested(), 21, Success);
    let after = |glob, history: &[fn(Timeline) -> Timeline]| tested(with_glob(glob).deploying().after(history));
    let usual = || after("*", &[followed; 3]);
    let linted = |timeline: Timeline| {
        timeline.attempt(1, 5, Success).origin(|origin| {
            origin.source = "run of workflow 3 for a ref".into();
            origin.run_id = Some(RUN - 1);
        })
    };
    let mut on_other_branch = image(usual(), 21, Failure);
    on_other_branch.update.class = UpdateClass::OrdinaryBranch;
    let mut retired = usual();
    retired.usual.record.retire(at(30));
    let mut accepted = image(usual(), 21, Failure);
    accepted.usual.record.retire(at(30));

    let rows = [
        (usual(), "awaited, unconfirmed"),
        (image(usual(), 21, Pending), "awaited, unconfirmed"),
        (image(usual(), 21, Success), "passed"),
        (image(usual(), 21, Failure), "failed Image"),
        // Its author may not see a failure that a pull request has caused, so an alert must follow.
        (image(after("*", &[]), 21, Failure), "unconfirmed"),
        (image(image(linted(usual()), 6, Failure), 21, Success), "unconfirmed"),
        (accepted, "passed"),
        (image(usual(), 21, Success).skipped(), "awaited, passed"),
        (image(image(usual(), 21, Success).skipped(), 40, Failure), "failed Image"),
        (image(image(linted(usual()), 6, Pending), 21, Success).skipped(), "awaited, unconfirmed"),
        // Pull requests have caused the other runs.
        (image(usual(), 10, Success), "awaited, unconfirmed"),
        (image(image(usual(), 10, Failure), 21, Success), "passed"),
        (image(image(usual(), 21, Failure), 40, Success), "failed Image"),
        // It follows a workflow that has ended sooner.
        (image(linted(usual()), 6, Success), "awaited, passed"),
        (after("*", &[followed, followed, tested]), "passed"),
        (image(after("CI", &[followed; 3]), 21, Failure), "passed"),
        (image(after("*", &[waited; 3]), 21, Pending), "passed"),
        (image(usual(), 21, Failure).with_own_webhook(), "passed"),
        (on_other_branch, "passed"),
        (retired, "passed"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
}

#[test]
fn a_job_that_a_failure_has_skipped_on_gitea_must_follow_the_rerun() {
    let test = |timeline: Timeline, seconds| timeline.status(seconds, "a", "CI / test (push)", Success).link("/runs/1");
    let rerun = |failed: &str, skipped_s| {
        let first = test(with_glob("*").status(10, "a", failed, Failure), skipped_s).skipped();
        first.status(60, "a", failed, Success)
    };
    let rows = [
        (rerun("CI / prep (push)", 11), "awaited, unconfirmed"),
        (test(rerun("CI / prep (push)", 11), 70), "passed"),
        // Its own condition has skipped it.
        (test(rerun("CI / prep (push)", 11), 70).skipped(), "passed"),
        (rerun("CI / prep (push)", 40), "passed"),
        (rerun("Lint / lint (push)", 11), "passed"),
    ];
    for (index, (timeline, expected)) in rows.into_iter().enumerate() {
        assert_eq!(timeline.judgments(), expected, "row {index}");
    }
}
