//! The facts for the verdict on an overdue build reach it from the forge and the mirror. `simulated_ci` covers more.

use serde_json::json;
use surehook_app::endpoints;
use surehook_app::pushes::progress::ProgressResult::{Failure, NotSent};
use surehook_test_app::request;
use surehook_testkit::forge::{Dialect, Fault, TokenKind};
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::deadlines::assert_status;
use super::forge_results::{APP, add_earlier_build, deliver, prepare, push};
use crate::problems::{assert_cleared, assert_reported};

#[tokio::test]
async fn a_precedent_comes_from_an_existing_head_and_outlasts_its_status() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({ "send": "never", "expect_builds": "usual" })).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    add_earlier_build(&site, "ci");
    push(&site, "main").await;
    let topic = push(&site, "topic").await;

    site.mock.fail(Fault::Route("/pulls", MockResponse::status(502)));
    assert_eq!(check.states_after(2).await, "expected expected", "a failed survey decides nothing");
    site.mock.recover();
    test.execute("UPDATE expected_builds SET survey_due_at = now()").await;
    assert_eq!(check.states_after(2).await, "missing dismissed");
    assert_eq!(test.builds(json!({})).await[0]["is_unconfirmed"], true);

    // `surehook status` reads a late build, which is then a precedent too.
    assert_status(test, &topic, NotSent, "not known to build this kind of update").await;
    site.mock.add_status(APP, &topic, "ci", "failure");
    assert_status(test, &topic, Failure, "ci failed").await;
    deliver(&site).await;
    assert_eq!(check.states_after(0).await, "missing finished");
    test.execute("DELETE FROM commit_statuses").await;
    push(&site, "other").await;
    assert_eq!(check.states_after(2).await, "missing finished missing");
}

#[tokio::test]
async fn a_preview_stops_counting_once_the_repository_has_a_ci_server() {
    let receiver = Receiver::accepting().await;
    let options = json!({ "send": "never", "expect_builds": "usual", "expect_status": "*" });
    let (site, _) = prepare(Dialect::Gitea, &receiver, options).await;
    let _worker = site.test.start_worker();
    let mut check = site.test.start_deadline_check().await;
    add_earlier_build(&site, "Vercel");

    for (contexts, expected) in
        [(&["Vercel"][..], "finished"), (&["Vercel", "test"], "finished"), (&["Vercel"], "missing")]
    {
        let sha = push(&site, "main").await;
        for context in contexts {
            site.mock.add_status(APP, &sha, context, "success");
        }
        let states = check.states_after(2).await;
        assert!(states.ends_with(expected), "{contexts:?}: {states}");
    }
}

#[tokio::test]
async fn a_build_is_not_repeated_because_its_check_run_cannot_be_read() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Github, &receiver, json!({ "send": "if-missing" })).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    site.mock.set_token_kind(TokenKind::FineGrained);
    let sha = push(&site, "main").await;
    site.mock.set_check_run(APP, &sha, "ci", Some("success"));
    assert_eq!(check.states_after(2).await, "missing");
    let alert = assert_reported(test, "build_missing").await.to_string();
    assert!(alert.contains("sent no webhook, because the repository or some of the CI server's results"), "{alert}");
    assert!(receiver.requests().is_empty());
}

#[tokio::test]
async fn a_rollback_between_two_attempts_withdraws_the_rescue() {
    let receiver = Receiver::with_responses([], MockResponse::with_header(503, "Retry-After", "300")).await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({ "send": "if-missing" })).await;
    let test = &site.test;
    let worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let good = site.mock.git(APP, ["rev-parse", "main"]);
    push(&site, "main").await;
    check.states_after(2).await;
    test.until("EXISTS (SELECT FROM outbox_lanes WHERE attempts > 0 AND owner IS NULL)").await;

    // The retry is near, and no webhook reports the rollback.
    worker.stop().await;
    site.mock.add_status(APP, &good, "ci/deploy", "success");
    test.execute(
        "UPDATE expected_builds SET evidence_read_at = now() - interval '5 minutes';
         UPDATE remotes SET last_success_at = now() + interval '1 minute';
         UPDATE outbox_lanes SET ready_at = now() + interval '9 seconds' WHERE ready_at IS NOT NULL",
    )
    .await;
    check.states_without_waiting(0).await;
    let _worker = test.start_worker();
    check.states_after(0).await;
    assert_eq!(check.states_after(2).await, "missing");
    assert!(test.builds(json!({})).await[0]["unsent_reason"].to_string().contains("rollback"));
    assert_eq!(receiver.requests().len(), 1);
}

#[tokio::test]
async fn a_push_that_lists_no_commits_needs_a_build_unless_buildbot_declines_it() {
    for (response, expected) in [("accepted", "missing missing"), ("no change found", "dismissed missing")] {
        let respond = move |_: &_| MockResponse::Status { code: 202, headers: Vec::new(), body: response.into() };
        let receiver = Receiver::start(respond).await;
        let (site, added) = prepare(Dialect::Github, &receiver, json!({ "format": "github" })).await;
        let test = &site.test;
        let _worker = test.start_worker();
        let mut check = test.start_deadline_check().await;
        let listener = test.listen().await;
        site.set_hook(&listener, &added);
        for (branch, lists_commits) in [("gh-readonly-queue/main/pr-1", false), ("topic", true)] {
            let sha = site.mock.commit(APP, branch);
            for (event, mut body) in site.mock.push_hooks(APP, &format!("refs/heads/{branch}"), &"0".repeat(40), &sha) {
                if event == "push" && !lists_commits {
                    body["commits"] = json!([]);
                }
                site.mock.send_hook(event, body.to_string()).await;
            }
            deliver(&site).await;
        }
        assert_eq!(check.states_after(2).await, expected);
    }
}

#[tokio::test]
async fn an_endpoint_that_expects_usual_builds_gets_a_skip_marker_unchanged() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Gitea, &receiver, json!({ "format": "gitea", "expect_builds": "usual" })).await;
    let other = Receiver::accepting().await;
    site.test.add_endpoint("other", &other.url("/"), json!({ "repository": "*", "format": "gitea" })).await;
    let _worker = site.test.start_worker();
    site.mock.commit(APP, "main");
    let marked = site.mock.git(APP, ["commit-tree", "main^{tree}", "-p", "main", "-m", "Not yet [skip ci]"]);
    site.mock.git(APP, ["update-ref", "refs/heads/main", &marked]);
    deliver(&site).await;
    assert!(receiver.requests()[0].text().contains("[skip ci]"));
    assert!(other.requests()[0].text().contains("(skip ci)"));
}

#[tokio::test]
async fn an_endpoint_that_reads_or_matches_no_status_alerts_until_it_does() {
    let receiver = Receiver::accepting().await;
    let (site, _) = prepare(Dialect::Github, &receiver, json!({ "send": "never", "expect_builds": "usual" })).await;
    let test = &site.test;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let expect =
        async |glob: &str| endpoints::update(&test.app, "ci", request(json!({ "expect_status": glob }))).await.unwrap();
    expect("lint,test").await;
    site.mock.set_token_kind(TokenKind::FineGrained);
    site.mock.add_status(APP, &push(&site, "first").await, "lint", "success");
    for branch in ["second", "third"] {
        site.mock.set_check_run(APP, &push(&site, branch).await, "test", Some("success"));
    }
    assert_eq!(check.states_after(2).await, "dismissed dismissed dismissed");
    let shown = endpoints::show(&test.app, "ci").await.unwrap();
    assert_eq!(shown.endpoint.health.to_string(), "degraded");
    assert_eq!(shown.reported_contexts, ["lint"]);
    let details = &shown.endpoint.problems[0].details;
    assert!(
        details.contains("acme/app, because no status matches 'lint,test'; the reported contexts are lint; "),
        "{details}"
    );
    assert_eq!(assert_reported(test, "statuses_unmatched").await["details"], **details);
    assert_eq!(expect("{lint,test}").await.detail.endpoint.health.to_string(), "healthy");
    assert_cleared(test, "statuses_unmatched").await;
}
