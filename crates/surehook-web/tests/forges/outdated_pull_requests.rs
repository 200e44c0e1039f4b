//! The events of a pull request that are too outdated to be sent again.

use jiff::SignedDuration;
use serde_json::json;
use surehook_app::builds::sql::deadline_checks;
use surehook_outbox::maintenance::retention::{self, RetentionSettings};
use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::{Dialect, PullRequest};
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio_util::sync::CancellationToken;

use crate::builds::forge_results::{APP, prepare};
use crate::builds::resending::{DeliveryIds, assert_never_sent_again, last_delivery, marked_letters, outdating_event};

async fn send(site: &ForgeSite, number: usize, action: &str) -> DeliveryIds {
    assert_eq!(site.mock.send_pull_hook(&site.mock.pull_hook_body(APP, number, action)).await.status, 202);
    site.test.drained().await;
    last_delivery(&site.test).await
}

fn change(site: &ForgeSite, number: usize, minutes_ago: i64, change: impl FnOnce(&mut PullRequest)) {
    site.mock.update_pull(APP, number, SignedDuration::from_mins(minutes_ago), change);
}

/// Runs retention ten weeks from now.
async fn expire_history(test: &TestApp) {
    let later = "CREATE OR REPLACE FUNCTION pg_catalog.now() RETURNS timestamptz STABLE RETURN transaction_timestamp()";
    test.execute(&format!("{later} + interval '10 weeks'")).await;
    deadline_checks::prune(&test.database, 30).await.unwrap();
    retention::run_once(&test.database, RetentionSettings::default(), &CancellationToken::new(), &|| {}).await.unwrap();
    deadline_checks::prune(&test.database, 30).await.unwrap();
}

#[tokio::test]
async fn a_new_head_or_state_outdates_an_event_and_a_label_does_not() {
    let receiver = Receiver::with_responses([MockResponse::status(400)], MockResponse::status(200)).await;
    let options = json!({ "format": "github", "event_types": ["pull_request"], "max_attempts": 1 });
    let (site, added) = prepare(Dialect::Github, &receiver, options).await;
    let ForgeSite { test, mock, .. } = &site;
    let worker = test.start_worker();
    let listener = test.listen().await;
    site.set_hook(&listener, &added);
    let [number, other] = ["1", "2"].map(|head| mock.open_pull(APP, &head.repeat(40), SignedDuration::from_mins(10)));
    let opened = send(&site, number, "opened").await;
    send(&site, other, "opened").await;
    send(&site, number, "labeled").await;
    assert_eq!(outdating_event(test, &opened).await, None);
    assert_eq!(marked_letters(test).await, 0);

    change(&site, number, 9, |pull| pull.head = "3".repeat(40));
    let updated = send(&site, number, "synchronize").await;
    assert_eq!(outdating_event(test, &opened).await, Some(updated.event));
    assert_never_sent_again(test, opened.delivery).await;
    assert_eq!(marked_letters(test).await, 1);

    change(&site, number, 8, |pull| pull.is_draft = true);
    let draft = send(&site, number, "converted_to_draft").await;
    send(&site, number, "labeled").await;
    assert_eq!(outdating_event(test, &draft).await, None);
    change(&site, number, 7, |pull| pull.is_open = false);
    let closed = send(&site, number, "closed").await;
    assert_eq!(outdating_event(test, &opened).await, Some(closed.event));
    let last = send(&site, number, "labeled").await;
    assert_eq!(outdating_event(test, &closed).await, None);

    // Of the other pull request, a new endpoint gets the second head before its backfill.
    let late = Receiver::accepting().await;
    let options = json!({ "repository": "*", "format": "github", "event_types": ["pull_request"] });
    test.add_endpoint("late", &late.url("/"), options).await;
    change(&site, other, 6, |pull| pull.head = "4".repeat(40));
    send(&site, other, "synchronize").await;
    assert_eq!(test.backfill("late", json!({ "since": 3_600_000 })).await["skipped"]["outdated"], 1);
    test.drained().await;
    assert_eq!(late.requests().len(), 8);
    assert!(!late.requests()[1..].iter().any(|request| request.text().contains(&"2".repeat(40))));

    worker.stop().await;
    expire_history(test).await;
    assert_eq!(test.count("SELECT count(*) FROM pull_request_changes").await, 1, "that of the dead letter");
    assert_eq!(outdating_event(test, &opened).await, Some(last.event));
}
