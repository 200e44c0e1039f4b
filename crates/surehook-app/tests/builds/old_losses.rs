//! The losses that people run a first check for, each beside the healthy case that resembles it.

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::builds::BuildCheck;
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::{Dialect, Fault, Run, RunOutcome};
use surehook_testkit::receiver::MockResponse;

use super::checks::{HOUR, assert_warns, check, check_again, commit, requested_paths};
use super::old_organizations::{DAY, create, named, summary};
use crate::forges::new_site;

const PUSH: Run<'_> = Run { workflow: "Test", event: "push", branch: "main" };
const PROPOSAL: Run<'_> = Run { workflow: "Test", event: "pull_request", branch: "topic" };

/// Connects the forge, and checks it with the settings of `forge add --check-builds`.
async fn first_check(site: &ForgeSite) -> Value {
    site.connect_without_fetching(json!({})).await;
    check(site, "ci", json!({ "expect_status": "*", "expect_builds": "usual" })).await
}

/// The texts of the lines with this label.
fn lines(report: &Value, label: &str) -> Vec<String> {
    let rows = serde_json::from_value::<BuildCheck>(report.clone()).unwrap().rows();
    rows.into_iter().filter(|row| row.0 == label).flat_map(|row| row.1).map(|line| line.text).collect()
}

/// Makes changes in the forge that have this age, and a little more.
fn earlier<T>(site: &ForgeSite, age: SignedDuration, change: impl FnOnce() -> T) -> T {
    site.mock.set_clock_offset(-age - HOUR / 6);
    let result = change();
    site.mock.set_clock_offset(SignedDuration::ZERO);
    result
}

fn create_empty(site: &ForgeSite, name: &str) {
    earlier(site, DAY, || site.mock.create(name));
}

/// Adds commits with these contexts to `main`.
fn commits(site: &ForgeSite, name: &str, count: usize, contexts: &[&str]) {
    for _ in 0..count {
        commit(site, name, "main", "Change", contexts);
    }
}

fn delete_ci_file(site: &ForgeSite, name: &str, contexts: &[&str]) {
    commit(site, name, "main", "Edit Jenkinsfile", &["ci/lint", "ci/test"]);
    site.mock.git(name, ["read-tree", "--empty"]);
    commit(site, name, "main", "Remove the tests", contexts);
}

/// Opens a pull request from the branch `topic`, and returns its head.
fn propose(site: &ForgeSite, name: &str, age: SignedDuration, runs: &[Run<'_>]) -> String {
    let head = commit(site, name, "topic", "Proposed", &[]);
    let number = site.mock.open_pull(name, &head, age);
    site.mock.update_pull(name, number, age.min(DAY), |pull| pull.branch = Some("topic".into()));
    for run in runs {
        earlier(site, age, || site.mock.add_run(name, &head, *run, RunOutcome::Passed));
    }
    head
}

#[tokio::test]
async fn a_build_that_is_pending_for_days_is_named() {
    for dialect in Dialect::ALL {
        let site = new_site(dialect).await;
        for (name, age) in [("acme/stuck", DAY * 3), ("acme/running", SignedDuration::ZERO)] {
            let head = create(&site, name, age, &["Retry"]);
            earlier(&site, age, || match dialect {
                Dialect::Gitea => site.mock.add_status(name, &head, "CI / test (push)", "pending"),
                _ => drop(site.mock.add_run(name, &head, PUSH, RunOutcome::Queued)),
            });
        }

        let report = first_check(&site).await;
        let [line] = &lines(&report, "no result")[..] else { panic!("{report}") };
        assert!(line.starts_with("acme/stuck, main, "), "{line}");
        assert!(line.ends_with(" is pending; last status 3 days ago"), "{line}");
        assert!(summary(&report).ends_with("1 build has no result."), "{report}");

        let without_deadline =
            check(&site, "patient", json!({ "expect_status": "*", "expect_result_within_s": 0 })).await;
        assert_eq!(without_deadline["findings"]["unfinished"], json!([]));
    }
}

#[tokio::test]
async fn a_long_outage_is_named_with_its_last_build_unless_the_ci_was_removed() {
    for dialect in Dialect::ALL {
        let site = new_site(dialect).await;
        // The last build is then in the third list of commits.
        site.mock.set_page_size_max(10);
        for name in ["acme/outage", "acme/removed", "acme/without"] {
            create_empty(&site, name);
        }
        earlier(&site, DAY * 60, || commits(&site, "acme/outage", 6, &["ci/test"]));
        earlier(&site, DAY * 49, || commits(&site, "acme/outage", 1, &["ci/test"]));
        commits(&site, "acme/outage", 20, &[]);
        commits(&site, "acme/removed", 2, &["ci/test"]);
        delete_ci_file(&site, "acme/removed", &[]);
        commits(&site, "acme/removed", 10, &[]);
        commits(&site, "acme/without", 12, &[]);

        let report = first_check(&site).await;
        assert_eq!(named(&report), ["outage"], "{report}");
        assert!(lines(&report, "no build")[0].ends_with("; last build 49 days ago"), "{report}");
        assert_eq!(lines(&report, "no CI"), ["acme/without"]);
    }
}

#[tokio::test]
async fn a_disabled_workflow_is_named_although_its_runs_are_deleted() {
    let site = new_site(Dialect::Github).await;
    let states = [("acme/idle", "disabled_inactivity"), ("acme/fork", "disabled_fork"), ("acme/tags", "active")];
    for (name, state) in states {
        create_empty(&site, name);
        commits(&site, name, 1, &[]);
        site.mock.update(name, |repository| drop(repository.workflows.insert("Test".into(), state.into())));
    }

    let report = first_check(&site).await;
    assert_eq!(lines(&report, "stopped workflow"), ["acme/idle, Test, disabled by the forge for inactivity"]);
    assert_eq!(lines(&report, "CI without builds"), ["acme/idle, acme/tags"]);
    assert_eq!(lines(&report, "no CI"), ["acme/fork"]);
}

#[tokio::test]
async fn a_head_that_is_older_than_the_oldest_stored_run_is_not_named() {
    let site = new_site(Dialect::Github).await;
    // The list of the latest runs then lacks the oldest.
    site.mock.set_page_size_max(5);
    create(&site, "acme/app", HOUR, &[]);
    let first = commit(&site, "acme/app", "release", "Scheduled", &[]);
    earlier(&site, DAY * 20, || site.mock.add_run("acme/app", &first, PUSH, RunOutcome::Passed));
    for age_days in [200, 21, 19] {
        propose(&site, "acme/app", DAY * age_days, &[]);
    }
    for _ in 0..5 {
        propose(&site, "acme/app", DAY * 2, &[PROPOSAL]);
    }

    assert_eq!(named(&first_check(&site).await), ["app#3"]);
}

#[tokio::test]
async fn only_a_push_to_its_own_branch_makes_an_old_head_too_recent() {
    for dialect in Dialect::ALL {
        let site = new_site(dialect).await;
        for (name, pushed) in [("acme/busy", "other"), ("acme/pushed", "main")] {
            create(&site, name, DAY * 3, &["Lost"]);
            site.mock.note_push(name, pushed);
        }
        create(&site, "acme/commented", DAY * 3, &[]);
        site.mock.add_status("acme/commented", &propose(&site, "acme/commented", DAY * 3, &[]), "ci", "success");
        propose(&site, "acme/commented", DAY * 3, &[]);
        site.mock.update_pull("acme/commented", 2, SignedDuration::ZERO, |_| {});

        let report = first_check(&site).await;
        // GitLab's mock names no branch of a merge request, as is the case for a fork.
        let expected = if dialect == Dialect::Gitlab { &["busy"][..] } else { &["busy", "commented#2"] };
        assert_eq!(named(&report), expected, "{report}");
        assert!(lines(&report, "too recent to tell").last().unwrap().starts_with("acme/pushed, main"), "{report}");
    }
}

#[tokio::test]
async fn a_rate_limit_repeats_no_request() {
    let site = new_site(Dialect::Gitlab).await;
    create(&site, "acme/app", HOUR, &[]);
    site.mock.open_pull("acme/app", &commit(&site, "acme/app", "topic", "Lost", &[]), DAY);
    for _ in 1..40 {
        site.mock.open_pull("acme/app", &commit(&site, "acme/app", "topic", "Built", &["ci/test"]), HOUR);
    }
    site.connect_without_fetching(json!({})).await;
    let before = requested_paths(&site).len();

    site.mock.throttle_after_every(30);
    let report = check(&site, "ci", json!({ "expect_status": "*" })).await;
    assert_eq!((named(&report), &report["warnings"]), (vec!["app#1".to_owned()], &json!([])));

    let mut paths = requested_paths(&site).split_off(before);
    let requests = paths.len();
    paths.sort();
    paths.dedup();
    assert!(site.mock.counts().refused >= 2);
    assert_eq!(requests, paths.len() + site.mock.counts().refused);
}

#[tokio::test]
async fn bystanders_and_runs_that_executed_nothing_are_no_builds() {
    let site = new_site(Dialect::Github).await;
    for name in ["acme/reviewed", "acme/unknown", "acme/broken", "acme/labeled"] {
        create_empty(&site, name);
    }
    commits(&site, "acme/reviewed", 4, &["ci/test", "review"]);
    commits(&site, "acme/reviewed", 3, &["review"]);
    commits(&site, "acme/unknown", 4, &["drone"]);
    for outcome in [RunOutcome::Passed, RunOutcome::NoSteps] {
        site.mock.add_run("acme/broken", &commit(&site, "acme/broken", "main", "Change", &[]), PUSH, outcome);
    }

    let labeler = Run { workflow: "Label", event: "pull_request_target", ..PROPOSAL };
    for number in 1..=3 {
        propose(&site, "acme/labeled", DAY * 3, &[PROPOSAL, labeler]);
        site.mock.update_pull("acme/labeled", number, DAY * 2, |pull| pull.is_open = false);
    }
    propose(&site, "acme/labeled", DAY, &[labeler]);

    let report = first_check(&site).await;
    assert_eq!(named(&report), ["broken", "labeled#4", "reviewed"], "{report}");
    let lines = lines(&report, "no build");
    assert!(lines[0].contains("executed nothing: its jobs failed without a runner"), "{lines:?}");
    assert!(lines[2].contains("; only review reported"), "{lines:?}");
}

#[tokio::test]
async fn a_stopped_workflow_is_named_unless_it_is_removed_filtered_or_late() {
    let site = new_site(Dialect::Gitea).await;
    for name in ["acme/stopped", "acme/removed", "acme/filtered", "acme/late", "acme/healthy"] {
        create_empty(&site, name);
        earlier(&site, DAY * 9, || commits(&site, name, 22, &["ci/lint", "ci/test"]));
    }
    commits(&site, "acme/stopped", 25, &["ci/lint"]);
    delete_ci_file(&site, "acme/removed", &["ci/lint"]);
    commits(&site, "acme/removed", 3, &["ci/lint"]);
    for _ in 0..4 {
        commit(&site, "acme/filtered", "main", "Edit README.md", &["ci/lint"]);
    }
    for _ in 0..3 {
        site.mock.add_status("acme/late", &site.mock.commit("acme/late", "main"), "ci/lint", "success");
    }
    commits(&site, "acme/healthy", 25, &["ci/lint", "ci/test"]);

    let report = first_check(&site).await;
    assert_eq!(lines(&report, "stopped workflow"), ["acme/stopped, ci/test, last run 9 days ago"]);
    let reads =
        requested_paths(&site).into_iter().filter(|path| path.contains("healthy") && path.contains("/statuses"));
    assert_eq!(reads.count(), 3);
}

#[tokio::test]
async fn only_a_lacking_permission_gets_advice_about_permissions() {
    let site = new_site(Dialect::Github).await;
    create(&site, "acme/app", HOUR, &[]);
    first_check(&site).await;

    let allow_list = "Although you appear to have the correct authorization credentials, the `acme` organization has \
        an IP allow list enabled, and your IP address is not permitted to access this resource.";
    for (code, message, expected) in [
        (451, "Repository access blocked", "has blocked access"),
        (403, "Repository access blocked", "has blocked access"),
        (403, allow_list, "IP allow list lacks"),
        (403, "Resource not accessible by personal access token", "Grant read access"),
    ] {
        let body = json!({ "message": message }).to_string().into_bytes();
        site.mock.fail(Fault::Route("/repos/", MockResponse::Status { code, headers: Vec::new(), body }));
        let report = check_again(&site, "ci").await;
        assert_warns(&report, expected);

        let warnings = report["warnings"].to_string();
        let has_advice = warnings.contains("Grant") || warnings.contains("a permission");
        assert_eq!(has_advice, expected.starts_with("Grant"), "{warnings}");
    }
}
