//! Owed checks. The pushes of a branch are named `a`, `b` and so on, and are 100 seconds apart.

use std::collections::HashMap;

use uuid::Uuid;

use super::{at, policy, push, statuses, workflow_path};
use crate::model::builds::triggers::{Exclusion, JudgedWorkflow, TriggerVerdict};
use crate::model::builds::{
    BuildFacts, BuildPolicy, CheckResult, DeployedCommit, Due, Report, Sighting, SightingKind, SkipRequest, Update,
    UsualBuilds, status::Trigger,
};
use crate::model::deployments::DeploymentState::{Held, Stuck, Waiting};
use crate::model::proof::{ChangedCiFile, CiChanges, Hold, HoldReason, Ledger, PUSHES_READ_MAX, PushReading};

const API_FAILS: &str = "API>api=failed; API>=failed";
const API_PASSES: &str = "API>api=ok; API>=ok";
const WEB_PASSES: &str = "Web>web=ok; Web>=ok";
const SENT: &str = "sent";

struct Pushed {
    update: Update,
    reports: Vec<Report>,
    /// By commit, the statuses of the pushes that it combines.
    inner_reports: Vec<(String, Vec<Report>)>,
    due: Due,
    read_at_s: Option<i64>,
    is_missing: bool,
}

/// Decides as the server does: each decision reads only the new pushes and those that the ledger watches.
struct Branch {
    policy: BuildPolicy,
    ledger: Ledger,
    pushes: Vec<Pushed>,
    changed_files: Vec<ChangedCiFile>,
    gitea_workflows: Vec<JudgedWorkflow>,
}

impl Branch {
    fn new(builds: &[&str]) -> Self {
        let mut branch = Self {
            policy: policy("*"),
            ledger: Ledger::default(),
            pushes: Vec::new(),
            changed_files: Vec::new(),
            gitea_workflows: Vec::new(),
        };
        for build in builds {
            branch.push(build);
        }
        branch
    }

    fn push(&mut self, build: &str) -> &mut Pushed {
        let index = self.pushes.len() as i64;
        let commit = u8::try_from(index).ok().filter(|index| *index < 26).map(|index| char::from(b'a' + index));
        let commit = commit.map_or(index.to_string(), String::from);
        let (update, reports) = (push(index + 1, &commit, 100 * index), statuses(build, &commit, 100 * index));
        self.pushes.push(Pushed {
            update,
            reports,
            inner_reports: Vec::new(),
            due: Due::default(),
            read_at_s: None,
            is_missing: false,
        });
        self.pushes.last_mut().unwrap()
    }

    fn rerun(&mut self, index: usize, build: &str) {
        let commit = self.pushes[index].update.target.commit_sha.clone();
        self.pushes[index].reports.extend(statuses(build, &commit, 100_000));
    }

    fn hold(&mut self) -> Option<Hold> {
        let watched = self.ledger.watched();
        let mut readings = Vec::new();
        for Pushed { update, reports, inner_reports, due, read_at_s, is_missing } in &self.pushes {
            let push = update.target.clone();
            if push.sequence > self.ledger.sequence() || watched.iter().any(|(id, _)| *id == push.event_id) {
                let mut facts = BuildFacts::of_update(update.clone(), reports.clone());
                facts.statuses.extend(inner_reports.clone());
                let results =
                    facts.label(self.policy.clone(), &UsualBuilds::default()).results_of(update, due.clone(), None);
                readings.push(PushReading {
                    push,
                    results,
                    known_until: read_at_s.map(at),
                    unread_heads: Vec::new(),
                    is_missing: *is_missing,
                });
            }
        }
        let head = self.pushes.len() as i64;
        self.ledger.enter(readings, &self.policy);
        self.ledger.advance_to(head);
        self.ledger = serde_json::from_value(serde_json::json!(self.ledger)).unwrap();

        let owing = self.ledger.owing_before(head).into_iter();
        let files = owing.map(|commit| (commit, self.changed_files.clone())).collect();
        let changes = CiChanges { files, gitea_workflows: self.gitea_workflows.clone() };
        self.ledger.hold(head, &changes, &self.policy)
    }

    fn verdict(&mut self) -> String {
        match self.hold() {
            None => SENT.into(),
            Some(Hold { reason: HoldReason::Owed { check, outcome, .. }, commit, .. }) => {
                format!("{check} {outcome:?} on {commit}")
            }
            Some(Hold { reason, commit, .. }) => format!("{reason:?} {commit}"),
        }
    }
}

#[test]
fn a_check_is_owed_until_it_succeeds() {
    let rows: &[(&[&str], &str)] = &[
        (&[API_FAILS, WEB_PASSES], "api Failed on a"),
        (&[API_FAILS, WEB_PASSES, WEB_PASSES], "api Failed on a"),
        (&[API_FAILS, API_FAILS, WEB_PASSES], "api Failed on b"),
        (&[API_PASSES, API_FAILS, WEB_PASSES], "api Failed on b"),
        (&["API>api=running; API>=running", WEB_PASSES], "api Running on a"),
        (&["API>api=cancelled; API>=cancelled", WEB_PASSES], "api Cancelled on a"),
        (&["API>=cancelled", WEB_PASSES], "API Cancelled on a"),
        (&["API>api=running; Docs>docs=failed", WEB_PASSES], "docs Failed on a"),
        (&["ci/api=failed", "ci/web=ok"], "ci/api Failed on a"),
        (&["ci/web=ok; tests=failed", "ci/web=ok"], "tests Failed on a"),
        // These are paid, or were never owed.
        (&[API_FAILS, API_PASSES], SENT),
        (&[API_FAILS, API_PASSES, WEB_PASSES], SENT),
        (&[API_FAILS, "API>api=ok; API>=ok; Web>web=failed", WEB_PASSES], SENT),
        (&["API>api=running", API_PASSES], SENT),
        (&["ci/api=failed", "CI/API=ok"], SENT),
        (&["pipeline:api=failed; pipeline=failed", "pipeline:api=ok; pipeline=blocked"], SENT),
        (&[API_PASSES, WEB_PASSES], SENT),
        (&["", WEB_PASSES], SENT),
        (&["CI>api=skipped; CI>web=failed; CI>=failed", "CI>api=skipped; CI>web=ok; CI>=ok"], SENT),
        // Not running pays nothing, and neither does another workflow's job with the same name.
        (&["CI>api=failed; CI>=failed", "CI>api=skipped; CI>web=ok; CI>=ok"], "api Failed on a"),
        (&["CI>test (api)=failed; CI>=failed", "CI>test (web)=ok; CI>=ok"], "test (api) Failed on a"),
        (&["CI>api=failed; CI>=failed", "CI>api=neutral; CI>web=ok; CI>=ok"], "api Failed on a"),
        (&["pipeline=failed", "pipeline:web=ok; pipeline=blocked"], "pipeline Failed on a"),
        (&["pipeline:api=failed; pipeline=failed", "pipeline:web=ok; pipeline=ok"], "api Failed on a"),
        (&["API>test=failed", "Web>test=ok"], "test Failed on a"),
        (&["API>=cancelled", "API>api=skipped; API>=skipped; Web>web=ok"], "API Cancelled on a"),
        // Bots, previews and allowed failures.
        (&["ci/web=ok; codecov/patch=failed; Vercel=failed; renovate/stability-days=running", "ci/web=ok"], SENT),
        (&["CI>canary=failed; CI>test=ok; CI>=ok", WEB_PASSES], SENT),
        (&["CI>canary=failed; CI>test=failed; CI>=failed", "CI>canary=failed; CI>test=ok; CI>=ok"], SENT),
        (&["pipeline:canary=allowed; pipeline:api=ok; pipeline=ok", "pipeline:web=ok; pipeline=ok"], SENT),
    ];
    for (builds, expected) in rows {
        assert_eq!(Branch::new(builds).verdict(), *expected, "{builds:?}");

        // The result does not depend on when the decisions are made.
        let mut branch = Branch::new(&[]);
        for build in *builds {
            branch.hold();
            branch.push(build);
        }
        assert_eq!(branch.verdict(), *expected, "one at a time: {builds:?}");
    }
}

#[test]
fn a_job_that_has_never_succeeded_owes_only_if_no_other_job_explains_it() {
    let fixed = "CI>test=ok; CI>notify=skipped; CI>=ok";
    let matrix = "CI>test (linux)=ok; CI>=ok";
    let notified = "CI>test=failed; CI>+notify=ok; CI>=failed";
    let rows: &[(&[&str], &str)] = &[
        (&["CI>test=failed; CI>+notify=failed; CI>=failed", fixed], SENT),
        (&["CI>test=cancelled; CI>notify=cancelled; CI>=cancelled", fixed], SENT),
        (&["CI>test=failed; CI>+notify=failed; CI>=failed", WEB_PASSES], "test Failed on a"),
        (&["CI>test=ok; CI>+notify=failed; CI>=failed", fixed], "notify Failed on a"),
        (&["CI>notify=ok", "CI>test=failed; CI>+notify=failed; CI>=failed", fixed], "notify Failed on b"),
        // A job with `if: failure()` usually succeeds when it runs.
        (&[notified, "CI>test=failed; CI>+notify=failed; CI>=failed", fixed], SENT),
        (&[notified, "CI>test=cancelled; CI>notify=cancelled; CI>=cancelled", fixed], SENT),
        (&[notified, "CI>=cancelled", fixed], SENT),
        // It ran beside the other job, so it has failed by itself.
        (&["CI>test=failed; CI>notify=failed; CI>=failed", fixed], "notify Failed on a"),
        (&["ci/circleci: a=cancelled; ci/circleci: b=cancelled", "ci/circleci: a=ok"], "ci/circleci: b Cancelled on a"),
        (&["CI>test=cancelled; CI>notify=cancelled", WEB_PASSES], "test Cancelled on a"),
        (&["CI>setup=ok; CI>test (${{ matrix.os }})=cancelled; CI>=cancelled", matrix], SENT),
        (&["CI>setup=ok; CI>test=cancelled; CI>=cancelled", matrix], SENT),
        (&["CI>setup=ok; CI>test (api)=cancelled; CI>=cancelled", matrix], "test (api) Cancelled on a"),
    ];
    for (builds, expected) in rows {
        assert_eq!(Branch::new(builds).verdict(), *expected, "{builds:?}");
    }
}

#[test]
fn a_rerun_does_not_make_a_job_that_followed_the_failure_a_regular_one() {
    let fixed = "CI>test=ok; CI>notify=skipped; CI>=ok";
    for rerun in ["CI>test=running; CI>=running", "CI>test=failed; CI>=failed", "CI>test=ok; CI>=ok"] {
        let mut branch = Branch::new(&[
            "CI>test=failed; CI>+notify=ok; CI>=failed",
            "CI>test=failed; CI>+notify=failed; CI>=failed",
            fixed,
        ]);
        branch.rerun(0, rerun);
        assert_eq!(branch.verdict(), SENT, "{rerun}");
    }
}

#[test]
fn a_pipeline_owes_the_jobs_that_it_has_not_started() {
    let all = "pipeline:lint=ok; pipeline:api=ok; pipeline:e2e:api=ok; pipeline=ok";
    let without_api = "pipeline:lint=ok; pipeline=ok";
    let failed = "pipeline:lint=failed; pipeline:api=behind; pipeline=failed";
    for (open, later, expected) in [
        (failed, without_api, "api Prevented on b"),
        (failed, "pipeline:lint=ok; pipeline:api=behind; pipeline=running", "api Prevented on b"),
        ("pipeline:lint=running; pipeline:api=behind; pipeline=running", without_api, "api Running on b"),
        (
            "pipeline:lint=failed; pipeline:e2e:api=behind; pipeline=failed",
            "pipeline:lint=ok; pipeline:api=ok; pipeline=ok",
            "api Prevented on b",
        ),
        (failed, all, SENT),
        // These were never due.
        ("pipeline:lint=failed; pipeline:api=manual; pipeline=failed", without_api, SENT),
        ("pipeline:lint=ok; pipeline:api=behind; pipeline=blocked", without_api, SENT),
        ("pipeline:lint=failed; pipeline:unknown=behind; pipeline=failed", without_api, SENT),
        // The later pipeline shows that the job needs a person.
        (failed, "pipeline:lint=ok; pipeline:api=manual; pipeline=blocked", SENT),
        ("pipeline:api=cancelled; pipeline=cancelled", "pipeline:lint=ok; pipeline:api=manual; pipeline=blocked", SENT),
        (
            "pipeline:api=failed; pipeline=failed",
            "pipeline:lint=ok; pipeline:api=manual; pipeline=blocked",
            "api Failed on b",
        ),
    ] {
        assert_eq!(Branch::new(&[all, open, later]).verdict(), expected, "{open}, then {later}");
    }
}

#[test]
fn a_job_that_only_follows_the_deployment_or_a_failure_is_not_owed() {
    let request = |last_status_id| DeployedCommit {
        sha: "old".into(),
        endpoint_id: policy("*").endpoint_id,
        context: "*".into(),
        last_status_id,
        requested_at: at(0),
    };
    for (history, last_status_id, expected) in [
        ("CI>test=ok; CI>+smoke=ok", 20, "smoke Prevented on a"),
        ("CI>test=ok; CI>+smoke=ok", 10, SENT),
        ("CI>test=failed; CI>+smoke=ok", 20, SENT),
        ("CI>nightly=failed; CI>+smoke=ok; CI>=ok", 30, "smoke Prevented on a"),
    ] {
        let mut branch = Branch::new(&["CI>test=failed; CI>smoke=skipped; CI>=failed", "CI>test=ok; CI>=ok"]);
        let reports = statuses(history, "old", 0);
        let deployed = [request(last_status_id)];
        branch.ledger.note_history(&CheckResult::of_history(
            &branch.pushes[1].update,
            &branch.policy,
            &reports,
            &deployed,
            &HashMap::new(),
        ));
        assert_eq!(branch.verdict(), expected, "{history}, with a request after status {last_status_id}");
    }
}

#[test]
fn a_job_on_gitea_that_has_only_succeeded_for_another_ref_is_not_owed() {
    let cancelled = "CI / test (push)=cancelled; CI / release (push)=cancelled";
    for (history, ref_name, expected) in [
        ("CI / release (push)=ok", "refs/heads/main", "CI / release (push) Cancelled on a"),
        ("CI / release (push)=ok", "refs/tags/v1", SENT),
        ("CI / release (push)=skipped; CI / release (push)=ok", "refs/heads/main", SENT),
    ] {
        let mut branch = Branch::new(&[cancelled, "CI / test (push)=ok; CI / release (push)=skipped"]);
        let kind = SightingKind::Pushed { ref_name: ref_name.into() };
        let sighting = Sighting { event_id: Uuid::nil(), at: at(0), kind, expected_by: Vec::new() };
        let sightings = HashMap::from([("old".to_owned(), vec![sighting])]);
        let reports = statuses(history, "old", 0);
        branch.ledger.note_history(&CheckResult::of_history(
            &branch.pushes[1].update,
            &branch.policy,
            &reports,
            &[],
            &sightings,
        ));
        assert_eq!(branch.verdict(), expected, "{history} for {ref_name}");
    }
}

#[test]
fn a_push_owes_the_checks_of_the_earlier_ones_that_it_combines() {
    let all = "CI>lint=ok; CI>api=ok; CI>=ok; pipeline:lint=ok; pipeline:api=ok; pipeline=ok";
    let without_api = "CI>lint=ok; CI>api=skipped; CI>=ok";
    let rows: &[(&[&str], &str, &str)] = &[
        (&[API_FAILS], WEB_PASSES, "api Failed on inner0"),
        (&[API_PASSES, API_FAILS], WEB_PASSES, "api Failed on inner1"),
        (&["CI>lint=failed; CI>api=skipped; CI>=failed"], without_api, "api Prevented on inner0"),
        (
            &["pipeline:lint=failed; pipeline:api=behind; pipeline=failed"],
            "pipeline:lint=ok; pipeline=ok",
            "api Prevented on inner0",
        ),
        (&[API_FAILS], API_PASSES, SENT),
        (&[API_FAILS, API_PASSES], WEB_PASSES, SENT),
        (&["CI>test (${{ matrix.os }})=cancelled; CI>=cancelled"], "CI>test (linux)=ok; CI>=ok", SENT),
        (
            &["CI>lint=cancelled; CI>notify=cancelled; CI>=cancelled"],
            "CI>lint=ok; CI>api=ok; CI>notify=skipped; CI>=ok",
            SENT,
        ),
    ];
    for (inner, head, expected) in rows {
        let mut branch = Branch::new(&[all]);
        let pushed = branch.push(head);
        pushed.update.may_be_combined = true;
        pushed.update.previous_head = Some("a".into());
        pushed.update.earliest_at = at(0);
        for (index, build) in inner.iter().enumerate() {
            let commit = format!("inner{index}");
            pushed.inner_reports.push((commit.clone(), statuses(build, &commit, 0)));
            pushed.update.inner_heads.insert(0, commit);
        }
        assert_eq!(branch.verdict(), *expected, "{inner:?}, then {head}");
    }
}

#[test]
fn a_run_that_was_cut_short_owes_the_jobs_that_it_may_have_needed() {
    let all = "CI>build=ok; CI>api=ok; CI>test (linux)=ok; CI>release=skipped; CI>=ok";
    let without_api = "CI>build=ok; CI>api=skipped; CI>test (linux)=ok; CI>release=skipped; CI>=ok";
    let without_matrix = "CI>build=ok; CI>api=ok; CI>test=skipped; CI>=ok";
    for (open, later, expected) in [
        ("CI>=cancelled", without_api, "api Prevented on b"),
        ("CI>=cancelled", without_matrix, "test Prevented on b"),
        ("CI>build=ok; CI>=running", without_api, "api Running on b"),
        ("CI>build=failed; CI>api=skipped; CI>=failed", without_api, "api Prevented on b"),
        ("CI>=cancelled", all, SENT),
        ("CI>build=failed; CI>test=skipped; CI>=failed", all, SENT),
        // A filter has skipped it, or it no longer exists.
        ("CI>api=skipped; CI>build=failed; CI>=failed", without_api, SENT),
        ("CI>api=skipped; CI>=cancelled", without_api, SENT),
        ("CI>=cancelled", "CI>build=ok; CI>=ok", SENT),
    ] {
        let mut branch = Branch::new(&[all, open, later]);
        assert_eq!(branch.verdict(), expected, "{open}, then {later}");
        for _ in 0..=PUSHES_READ_MAX {
            branch.push(WEB_PASSES);
        }
        assert_eq!(branch.verdict(), expected, "long after {open}, then {later}");
    }
}

#[test]
fn a_check_is_the_same_whatever_has_started_it() {
    let rows: &[(&[&str], &str)] = &[
        (&["Web>web=ok; Deploy>go@workflow_dispatch=failed; Deploy>@workflow_dispatch=failed", WEB_PASSES], SENT),
        (&["API>api@workflow_dispatch=failed", WEB_PASSES], "api Failed on a"),
        (&[API_FAILS, "Web>web=ok; API>api@workflow_dispatch=ok; API>@workflow_dispatch=ok"], SENT),
        (&["pipeline:test@api=failed; pipeline@api=failed", "pipeline:test=ok; pipeline=ok"], SENT),
        (&["pipeline:test@api=failed", "pipeline:web=ok"], "test Failed on a"),
        (&["pipeline:test=ok; pipeline:nightly@api=failed", "pipeline:test=ok"], SENT),
        (&["pipeline:api:test=failed", "pipeline:web:test=ok"], "test Failed on a"),
        (&["pipeline:api:test=failed", "pipeline:api:test=ok"], SENT),
        (&["API>=ok; E2E>@workflow_run=failed", WEB_PASSES], "E2E Failed on a"),
        (&["API>=ok; E2E>@workflow_run=failed", "API>=ok; E2E>@workflow_run=ok"], SENT),
        (&["API>=ok; E2E>@workflow_run=running", WEB_PASSES], SENT),
    ];
    for (builds, expected) in rows {
        assert_eq!(Branch::new(builds).verdict(), *expected, "{builds:?}");
    }
}

#[test]
fn only_the_latest_attempt_of_the_push_itself_counts() {
    for (first, rerun, expected) in [
        (API_FAILS, API_PASSES, SENT),
        (API_FAILS, "API>api=running; API>=running", "api Running on a"),
        (API_FAILS, "API>=running", "api Running on a"),
        (API_PASSES, API_FAILS, "api Failed on a"),
        ("API>old=failed; API>=failed", API_PASSES, SENT),
    ] {
        let mut branch = Branch::new(&[first, WEB_PASSES]);
        branch.hold();
        branch.rerun(0, rerun);
        assert_eq!(branch.verdict(), expected, "{first}, then {rerun}");
    }

    for (trigger, name) in [(Trigger::PullRequest, "topic"), (Trigger::Push, "topic"), (Trigger::Unrelated, "main")] {
        let mut branch = Branch::new(&[API_FAILS, WEB_PASSES]);
        for report in &mut branch.pushes[0].reports {
            report.origin.trigger = Some(trigger);
            report.origin.branch = Some(name.into());
        }
        assert_eq!(branch.verdict(), SENT, "{trigger:?} of {name}");
    }
}

#[test]
fn the_glob_selects_the_debts() {
    let mut branch = Branch::new(&[API_FAILS, WEB_PASSES]);
    assert_eq!(branch.verdict(), "api Failed on a");
    branch.policy = policy("web*");
    assert_eq!(branch.verdict(), SENT);
    branch.policy = policy("{api,web}");
    assert_eq!(branch.verdict(), "api Failed on a");
}

#[test]
fn a_workflow_that_was_due_and_never_started_is_owed() {
    let lost = |change: fn(&mut Update)| {
        let mut branch = Branch::new(&["", WEB_PASSES]);
        branch.pushes[0].due.add_workflow("workflow API", "API", at(-100));
        change(&mut branch.pushes[0].update);
        branch
    };
    assert_eq!(lost(|update| update.skip = SkipRequest::Whole).verdict(), SENT);
    assert_eq!(lost(|update| update.is_ordinary_push = false).verdict(), SENT);

    let mut branch = lost(|_| {});
    assert_eq!(branch.verdict(), "API Absent on a");
    branch.push(API_PASSES);
    assert_eq!(branch.verdict(), SENT);
}

#[test]
fn an_absence_pays_only_if_a_change_of_the_configuration_can_explain_it() {
    let text = |name: &str| format!("name: {name}\non: push\njobs: {{}}\n");
    let file = |name: &str, after: Option<&str>| {
        ChangedCiFile::of(&workflow_path(name), Some(&text(name)), after.map(text).as_deref()).unwrap()
    };
    let edited = |name: &str| file(name, Some(name));
    let demo = ChangedCiFile::of(&workflow_path("demo"), Some("run-name: Demo\non: push\n"), None).unwrap();
    let other = |path, after| ChangedCiFile::of(path, Some("steps: [api, web]"), after).unwrap();
    let drone = |after| other(".drone.yml", Some(after));
    let renamed = "API>unit=ok; API>=ok";
    let (gitea_fails, gitea_web) = ("API / api (push)=failed", "Web / web (push)=ok");

    for (builds, changed, is_sent) in [
        ([API_FAILS, renamed], vec![], false),
        ([API_FAILS, renamed], vec![edited("API")], true),
        ([API_FAILS, renamed], vec![edited("Web")], false),
        ([API_FAILS, "API>api=skipped; API>unit=ok; API>=ok"], vec![edited("API")], false),
        ([API_FAILS, WEB_PASSES], vec![edited("API")], false),
        ([API_FAILS, WEB_PASSES], vec![file("API", None)], true),
        ([API_FAILS, WEB_PASSES], vec![file("Docs", None), drone("steps: []")], false),
        ([gitea_fails, gitea_web], vec![edited("API")], false),
        ([gitea_fails, gitea_web], vec![file("API", Some("Backend"))], true),
        ([gitea_fails, gitea_web], vec![file("Docs", None)], false),
        ([gitea_fails, gitea_web], vec![demo], false),
        (["ci/api=failed", "ci/unit=ok"], vec![drone("steps: [unit, web]")], true),
        (["ci/circleci: api (linux)=failed", "ci/circleci: unit=ok"], vec![drone("steps: [api-unit, web]")], true),
        (["ci/api=failed", "ci/web=ok"], vec![drone("steps: [api, web, docs]")], false),
        (["ci/woodpecker/push/e2e=failed", "ci/web=ok"], vec![other(".woodpecker/e2e.yml", None)], true),
        (["ci/woodpecker/push/e2e=failed", "ci/web=ok"], vec![other(".woodpecker/web.yml", None)], false),
        (["ci/api=failed", "ci/unit=ok"], vec![edited("API")], false),
    ] {
        let mut branch = Branch::new(&builds);
        branch.changed_files.clone_from(&changed);
        assert_eq!(branch.verdict() == SENT, is_sent, "{builds:?} with {changed:?}");
    }
}

#[test]
fn a_workflow_on_gitea_is_owed_while_a_file_with_its_name_can_start_for_the_ref() {
    let moved = ChangedCiFile::of(&workflow_path("API"), Some("name: API\non: push\n"), None).unwrap();
    for (exclusions, changed, is_sent) in [
        (&[Exclusion::Paths][..], vec![], false),
        (&[Exclusion::Paths], vec![moved], false),
        (&[Exclusion::Refs, Exclusion::Paths], vec![], false),
        (&[Exclusion::Refs], vec![], true),
        (&[Exclusion::Event], vec![], true),
    ] {
        let mut branch = Branch::new(&["API / api (push)=failed", "Web / web (push)=ok"]);
        branch.changed_files = changed;
        for &exclusion in exclusions {
            branch.gitea_workflows.push(JudgedWorkflow {
                path: workflow_path("backend"),
                names: vec!["API".into()],
                has_run_name: false,
                is_dispatched: false,
                verdict: TriggerVerdict::Excluded(exclusion),
            });
        }
        assert_eq!(branch.verdict() == SENT, is_sent, "{exclusions:?} with {:?}", branch.changed_files);
    }
}

#[test]
fn a_dismissal_releases_one_push_and_a_request_also_those_before_it() {
    let builds = [API_FAILS, "Docs>docs=failed", "Lint>lint=failed", WEB_PASSES];
    let after_release = |sent_sequence, dismissed: &[usize]| {
        let mut branch = Branch::new(&builds);
        branch.hold();
        let event_ids = Vec::from_iter(dismissed.iter().map(|&index| branch.pushes[index].update.target.event_id));
        branch.ledger.release(sent_sequence, &event_ids);
        branch.hold();
        branch.verdict()
    };
    assert_eq!(after_release(0, &[2]), "docs Failed on b");
    assert_eq!(after_release(0, &[1, 2]), "api Failed on a");
    assert_eq!(after_release(2, &[]), "lint Failed on c");
    assert_eq!(after_release(2, &[2]), SENT);
}

#[test]
fn a_discarded_push_neither_owes_nor_pays() {
    for (builds, expected) in [
        ([API_PASSES, API_FAILS, "Docs>docs=failed"], SENT),
        ([API_FAILS, API_PASSES, "Docs>docs=failed"], "api Failed on a"),
    ] {
        let mut branch = Branch::new(&builds);
        branch.hold();
        branch.push(WEB_PASSES);
        branch.ledger.move_to(&branch.pushes[3].update.target, &["b".into(), "c".into()]);
        assert_eq!(branch.verdict(), expected, "{builds:?}");
    }
}

#[test]
fn a_debt_returns_if_a_force_push_discards_the_fix_that_was_sent() {
    for (discarded, expected) in [("cdefg", "api Failed on a"), ("defg", SENT), ("", SENT)] {
        // `c`, `d`, `f` and `g` are sent.
        let mut branch = Branch::new(&[API_FAILS, WEB_PASSES]);
        for build in [API_PASSES, WEB_PASSES, "Web>web=failed", WEB_PASSES, WEB_PASSES] {
            let head = branch.push(build).update.target.clone();
            branch.ledger.move_to(&head, &[]);
            assert_eq!(branch.verdict(), SENT);
            if build != "Web>web=failed" {
                branch.ledger.release(head.sequence, &[]);
            }
        }

        let head = branch.push(WEB_PASSES).update.target.clone();
        for _ in 0..2 {
            branch.ledger.release(7, &[]);
            let mut located = branch.ledger.commits_to_locate(&head);
            located.retain(|commit| discarded.contains(commit));
            if !located.is_empty() {
                located
                    .extend(branch.ledger.released_commits().into_iter().filter(|commit| discarded.contains(commit)));
            }
            branch.ledger.move_to(&head, &located);
            assert_eq!(branch.verdict(), expected, "without {discarded}");
        }
    }
}

#[test]
fn the_merge_queue_owes_and_pays_for_a_push_that_skips_every_job() {
    for (later, expected) in [("CI>web=ok", "api Failed on a"), ("CI>api=ok", SENT)] {
        let builds = ["CI>api=failed", later].map(|queued| format!("{queued}; CI>api=skipped; CI>web=skipped"));
        let mut branch = Branch::new(&[&builds[0], &builds[1]]);
        for pushed in &mut branch.pushes {
            pushed.reports[0].origin.branch = Some("gh-readonly-queue/main/pr-1-0".into());
        }
        assert_eq!(branch.verdict(), expected, "{later}");
    }
}

#[test]
fn a_debt_outlives_its_statuses_and_any_number_of_pushes() {
    let mut branch = Branch::new(&[API_FAILS]);
    branch.hold();
    branch.pushes[0].reports.clear();

    let mut sizes = Vec::new();
    for _ in 0..10 * PUSHES_READ_MAX {
        branch.push("Lint>lint=failed");
        branch.hold();
        sizes.push(serde_json::json!(branch.ledger)["pushes"].as_array().unwrap().len());
    }
    assert_eq!(sizes.iter().max(), Some(&(PUSHES_READ_MAX + 2)));

    branch.push("Lint>lint=ok");
    assert_eq!(branch.verdict(), "api Failed on a");
    branch.rerun(0, API_PASSES);
    assert_eq!(branch.verdict(), SENT);
}

#[test]
fn an_earlier_push_without_a_status_is_read_after_the_candidate_has_passed() {
    for (build, read_at_s, expected) in [("", 119, "Unread a"), ("", 120, SENT), (API_PASSES, 30, SENT)] {
        let mut branch = Branch::new(&[build, WEB_PASSES]);
        branch.pushes[0].read_at_s = Some(read_at_s);
        assert_eq!(branch.verdict(), expected, "{build} at {read_at_s}");
    }
}

#[test]
fn a_hold_alerts_after_its_deadline_unless_the_missing_build_does() {
    // The candidate's last status is at 120, and the earlier job has started at 1.
    for (build, is_missing, states) in [
        (API_FAILS, false, [Held, Stuck, Stuck]),
        ("API>api=running", false, [Waiting, Waiting, Stuck]),
        ("API>api=running", true, [Held, Held, Held]),
    ] {
        let mut branch = Branch::new(&[build, WEB_PASSES]);
        branch.pushes[0].is_missing = is_missing;
        let hold = branch.hold().unwrap();
        assert_eq!(
            [419, 420, 3601].map(|seconds| hold.readiness(&branch.policy, at(seconds)).state),
            states,
            "{build}"
        );
    }
}
