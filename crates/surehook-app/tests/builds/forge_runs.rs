//! The facts about a forge's own runs are stored, and runs that the list of a commit lacks are found before a verdict.

use jiff::SignedDuration;
use serde_json::{Value, json};
use surehook_app::builds::sql::facts;
use surehook_app::pushes::progress::{self, CommitQuery, ProgressResult};
use surehook_core::model::builds::status::{StartFailure, StatusOrigin};
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::RunOutcome::{Failed, InvalidFile, NoSteps, Passed, Queued, Skipped};
use surehook_testkit::forge::{Dialect, Fault, Run, TokenKind};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::checks::{HOUR, check, commit, requested_paths};
use crate::forges::new_site;

const APP: &str = "acme/app";
const FORK: &str = "bob/app";
const PUSH: Run<'_> = Run { workflow: "Test", event: "push", branch: "main" };
const UPGRADE: &str = include_str!("../../../surehook-store/migrations/m0189_fork_pipelines.sql");
const UNFILTERED: &str = "/actions/runs?per_page";

/// Follows `acme/app`, whose endpoint expects any status within an hour.
async fn prepare(dialect: Dialect, receiver: &Receiver, mut options: Value) -> ForgeSite {
    let site = new_site(dialect).await;
    site.create(APP, &[]);
    site.connect(json!({})).await;
    options["repository"] = "*".into();
    options["expect_status"] = "*".into();
    options["expect_within_s"] = 3600.into();
    site.test.add_endpoint("ci", &receiver.url("/"), options).await;
    site.test.execute("UPDATE endpoints SET updated_at = updated_at - interval '1 hour'").await;
    site.test.execute("UPDATE forges SET created_at = now() - interval '1 hour'").await;
    site
}

async fn push(site: &ForgeSite, branch: &str) -> String {
    let sha = site.mock.commit(APP, branch);
    site.fetch(APP).await;
    site.test.drained().await;
    sha
}

/// What `surehook status` says, after it has read the forge.
async fn result_of(site: &ForgeSite, sha: &str) -> ProgressResult {
    site.test.execute("DELETE FROM status_reads").await;
    Box::pin(progress::of_commit(&site.test.app, sha, CommitQuery::default())).await.unwrap().result
}

/// Reads the forge, and returns the origins of all stored statuses of the commit.
async fn origins_of(site: &ForgeSite, sha: &str) -> Vec<StatusOrigin> {
    result_of(site, sha).await;
    let id = site.test.sql.query_one("SELECT repository_id FROM repositories", &[]).await.unwrap().get(0);
    let reports = facts::statuses_of(&site.test.database, id, &[sha]).await.unwrap().remove(sha).unwrap();
    Vec::from_iter(reports.into_iter().map(|report| report.origin))
}

/// Opens a merge request from the fork's branch with the same name as its head.
fn open_from_fork(site: &ForgeSite, fork_id: i64, head: &str, age: SignedDuration) -> usize {
    let number = site.mock.open_pull(APP, head, age);
    site.mock.update_pull(APP, number, age, |pull| {
        pull.source_id = fork_id;
        pull.branch = Some(head.into());
    });
    number
}

/// Creates the fork, and opens merge requests from it that surehook then finds. Returns their heads.
async fn open_several_from_fork<const COUNT: usize>(site: &ForgeSite) -> [String; COUNT] {
    let fork_id = site.mock.create(FORK);
    let heads: [String; COUNT] = std::array::from_fn(|index| format!("{:040}", index + 1));
    for head in &heads {
        open_from_fork(site, fork_id, head, SignedDuration::from_mins(10));
    }
    site.test.compare_pull_requests().await;
    heads
}

fn merge_request_options() -> Value {
    json!({ "format": "gitlab", "event_types": ["pull_request"], "expect_result_within_s": 7200 })
}

fn unfiltered_reads(site: &ForgeSite) -> usize {
    requested_paths(site).iter().filter(|path| path.contains(UNFILTERED)).count()
}

fn unbuilt_commits(report: &Value) -> Value {
    Value::from_iter(report["findings"]["unbuilt"].as_array().unwrap().iter().map(|head| head["commit"].clone()))
}

#[tokio::test]
async fn a_start_failure_is_stored_until_a_rerun_works() {
    for (dialect, event) in [(Dialect::Github, "pull_request_target"), (Dialect::Gitlab, "push")] {
        let receiver = Receiver::accepting().await;
        let site = prepare(dialect, &receiver, json!({})).await;
        let _worker = site.test.start_worker();
        let sha = push(&site, "main").await;
        let facts = async || {
            let origins = origins_of(&site, &sha).await;
            Vec::from_iter(origins.iter().map(|origin| (origin.start_failure, origin.is_incidental)))
        };
        let is_incidental = dialect == Dialect::Github;

        let id = site.mock.add_run(APP, &sha, Run { event, ..PUSH }, NoSteps);
        assert_eq!(facts().await, [(Some(StartFailure::NoSteps), is_incidental); 2], "{dialect:?}");
        site.mock.rerun(APP, id, Passed);
        assert_eq!(facts().await, [(None, is_incidental); 4], "{dialect:?}");
    }
}

#[tokio::test]
async fn a_run_that_the_index_lacks_is_found_before_a_verdict() {
    let receiver = Receiver::accepting().await;
    let site = prepare(Dialect::Github, &receiver, json!({})).await;
    // Check runs would show the jobs.
    site.mock.set_token_kind(TokenKind::FineGrained);
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;

    site.mock.add_run(APP, &push(&site, "main").await, PUSH, Passed);
    assert_eq!(check.states_after(2).await, "finished");
    assert_eq!(unfiltered_reads(&site), 0);

    site.mock.set_run_index_stalled(true);
    site.mock.add_run(APP, &push(&site, "main").await, PUSH, Passed);
    push(&site, "lost").await;
    assert_eq!(check.states_after(2).await, "finished finished missing");
    assert_eq!(unfiltered_reads(&site), 1);
    assert_eq!(check.states_after(2).await, "finished finished missing");
    assert_eq!(unfiltered_reads(&site), 1);

    push(&site, "unknown").await;
    site.mock.fail(Fault::Route(UNFILTERED, MockResponse::status(502)));
    assert_eq!(check.states_after(2).await, "finished finished missing expected");
    site.mock.fail(Fault::Route(UNFILTERED, MockResponse::status(403)));
    // The outage restarts the deadline.
    check.states_after(2).await;
    assert_eq!(check.states_after(2).await, "finished finished missing missing");
}

#[tokio::test]
async fn a_pipeline_in_a_fork_spares_the_page_and_supplies_no_result() {
    for is_fork_hidden in [false, true] {
        let receiver = Receiver::accepting().await;
        let site = prepare(Dialect::Gitlab, &receiver, merge_request_options()).await;
        let ForgeSite { test, mock, .. } = &site;
        let _worker = test.start_worker();
        let mut check = test.start_deadline_check().await;
        let heads = open_several_from_fork(&site).await;
        let [passed, running, skipped, unstarted, lost, outdated, hung] = &heads;
        mock.update(FORK, |fork| fork.is_hidden = is_fork_hidden);

        for (head, outcome) in [(passed, Passed), (running, Queued), (skipped, Skipped), (hung, Passed)] {
            mock.add_run(FORK, head, Run { branch: head, ..PUSH }, outcome);
        }
        mock.add_run(FORK, unstarted, Run { branch: unstarted, ..PUSH }, InvalidFile);
        mock.add_run(FORK, &"e".repeat(40), Run { branch: outdated, ..PUSH }, Passed);
        mock.add_status(APP, hung, "jenkins/test", "pending");
        assert_eq!(check.states_after(3).await, "dismissed dismissed dismissed missing missing missing missing");
        for head in &heads {
            assert_eq!(result_of(&site, head).await, ProgressResult::Failure, "{head}");
        }

        // A late pipeline in the fork ends the page, and a late build in the project supplies the result.
        mock.add_run(FORK, lost, Run { branch: lost, ..PUSH }, Failed);
        mock.add_status(APP, running, "jenkins/test", "success");
        assert_eq!(result_of(&site, running).await, ProgressResult::Success);
        assert_eq!(check.states_after(3).await, "dismissed finished dismissed missing dismissed missing missing");

        let contexts = "SELECT array_agg(DISTINCT context) FROM commit_statuses";
        assert_eq!(test.sql.query_one(contexts, &[]).await.unwrap().get::<_, Vec<&str>>(0), ["jenkins/test"]);
    }
}

#[tokio::test]
async fn the_upgrade_withdraws_only_the_results_that_came_from_forks() {
    let receiver = Receiver::accepting().await;
    let site = prepare(Dialect::Gitlab, &receiver, merge_request_options()).await;
    let ForgeSite { test, mock, .. } = &site;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let [own, of_fork] = &open_several_from_fork(&site).await;
    for (head, branch) in [(own, "refs/merge-requests/1/head"), (of_fork, "refs/merge-requests/2/head")] {
        mock.add_run(APP, head, Run { event: "merge_request_event", branch, ..PUSH }, Passed);
    }
    assert_eq!(check.states_after(3).await, "finished finished");

    // Release 0.10.0 stored a fork's pipeline like the project's, except for its link.
    let as_released = format!(
        "UPDATE commit_statuses SET target_url = 'https://gitlab.example.com/'
                || CASE sha WHEN '{own}' THEN '{APP}' ELSE '{FORK}' END || '/-/pipelines/1';
         ALTER TABLE expected_builds DROP COLUMN is_built_in_fork"
    );
    test.execute(&as_released).await;
    test.execute(UPGRADE).await;

    let builds = test.builds(json!({})).await;
    assert_eq!(Vec::from_iter(builds.iter().rev().map(|build| &build["state"])), ["finished", "dismissed"]);
    let counted = "SELECT array_agg(DISTINCT sha) FROM commit_statuses JOIN status_origins USING (status_id)
                    WHERE trigger <> 'unrelated'";
    assert_eq!(test.sql.query_one(counted, &[]).await.unwrap().get::<_, Vec<&str>>(0), [own]);
}

#[tokio::test]
async fn the_check_names_no_head_that_was_built_out_of_sight() {
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        let site = new_site(dialect).await;
        let mock = &site.mock;
        mock.create(APP);
        mock.update(APP, |repository| repository.activity_at -= HOUR);
        let fork_id = mock.create(FORK);
        mock.add_run(APP, &commit(&site, APP, "main", "Listed", &[]), PUSH, Passed);
        let open = |branch: &str, contexts: &[&str]| {
            let head = commit(&site, APP, branch, branch, contexts);
            open_from_fork(&site, fork_id, &head, HOUR);
            head
        };
        open("listed", &["ci/test"]);
        let [unlisted, lost] = [open("unlisted", &[]), open("lost", &[])];

        if dialect == Dialect::Github {
            mock.set_token_kind(TokenKind::FineGrained);
            mock.set_run_index_stalled(true);
            mock.add_run(APP, &commit(&site, APP, "main", "Unlisted", &[]), PUSH, Passed);
            mock.add_run(APP, &unlisted, Run { event: "pull_request", branch: &unlisted, ..PUSH }, Passed);
        } else {
            mock.add_run(FORK, &unlisted, Run { branch: &unlisted, ..PUSH }, Passed);
        }
        site.connect_without_fetching(json!({})).await;

        let report = check(&site, "ci", json!({ "expect_status": "*" })).await;
        assert_eq!(unbuilt_commits(&report), json!([lost]), "{report}");
    }
}
