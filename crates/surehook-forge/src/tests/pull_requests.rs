//! Every dialect lists and reads the pull requests of its mock, and builds the webhooks that the mock would send.

use jiff::SignedDuration;
use serde_json::Value;
use surehook_core::model::builds::pull_request::{PullRequestChange, number_in};
use surehook_core::model::forges::comparison::PullAction;
use surehook_testkit::forge::{Dialect, Fault};
use surehook_testkit::receiver::MockResponse;

use super::hooks::{APP, HookSite};
use super::{SHA, client_of};
use crate::ListedPull;
use crate::hooks::build_change;

fn numbers(listed: &[ListedPull]) -> Vec<i64> {
    let mut numbers = Vec::from_iter(listed.iter().map(|pull| pull.number));
    numbers.sort_unstable();
    numbers
}

#[tokio::test]
async fn open_and_changed_pull_requests_are_listed_for_the_organization_and_for_a_repository() {
    for dialect in Dialect::ALL {
        let HookSite { forge, id, .. } = HookSite::start(dialect).await;
        let client = client_of(&forge, dialect, "acme");
        forge.set_page_size_max(2);
        for hours in [5, 5, 5, 1, 1] {
            forge.open_pull(APP, SHA, SignedDuration::from_hours(hours));
        }
        for (number, hours) in [(2, 4), (3, 1)] {
            forge.update_pull(APP, number, SignedDuration::from_hours(hours), |pull| pull.is_open = false);
        }
        forge.create("other/app");
        forge.open_pull("other/app", SHA, SignedDuration::ZERO);

        let oldest = client.pull_request(id, APP, 1).await.unwrap().unwrap();
        let two_hours_ago = oldest.created_at + SignedDuration::from_hours(3);
        for (since, expected) in [(None, [1, 4, 5]), (Some(two_hours_ago), [3, 4, 5])] {
            let found = client.pull_requests(since).await.unwrap().unwrap();
            assert_eq!(numbers(&found), expected, "{dialect:?}");
            let is_in_app =
                |pull: &ListedPull| pull.repository_id == Some(id) || pull.repository_name.as_deref() == Some(APP);
            assert!(found.iter().all(is_in_app), "{found:?}");

            let listed = client.pull_requests_of(id, APP, since).await.unwrap();
            assert_eq!(numbers(&listed), expected, "{dialect:?}");
            for pull in listed {
                let state = pull.state.unwrap();
                assert_eq!((state.head.as_str(), state.is_open), (SHA, pull.number != 3), "{dialect:?}");
            }
        }
    }
}

#[tokio::test]
async fn a_refusal_or_an_absence_differs_from_an_outage() {
    for dialect in Dialect::ALL {
        let HookSite { forge, id, .. } = HookSite::start(dialect).await;
        let client = client_of(&forge, dialect, "acme");
        forge.open_pull(APP, SHA, SignedDuration::ZERO);
        assert!(client.pull_request(id, APP, 2).await.unwrap().is_none(), "{dialect:?}");
        assert!(client.pull_requests_of(id + 1, "acme/gone", None).await.unwrap().is_empty(), "{dialect:?}");

        forge.fail(Fault::Route("/api/", MockResponse::status(403)));
        assert!(client.pull_requests(None).await.unwrap().is_none(), "{dialect:?}");
        assert!(client.pull_request(id, APP, 1).await.is_err(), "{dialect:?}");

        forge.fail(Fault::Unavailable);
        assert!(client.pull_requests(None).await.is_err(), "{dialect:?}");
        assert!(client.pull_requests_of(id, APP, None).await.is_err(), "{dialect:?}");
        assert!(client.pull_request(id, APP, 1).await.is_err(), "{dialect:?}");
    }
}

#[tokio::test]
async fn a_reconstructed_event_reads_like_the_webhook_that_it_replaces() {
    use PullAction::{Closed, ConvertedToDraft, Opened, ReadyForReview, Reopened, Synchronized};
    for dialect in Dialect::ALL {
        let site = HookSite::start(dialect).await;
        let HookSite { forge, kind, id, .. } = &site;
        let client = client_of(forge, dialect, "acme");
        let number = forge.open_pull(APP, SHA, SignedDuration::ZERO);
        for (spelling, action, expected_change) in [
            ("opened", Opened, PullRequestChange::Updated),
            ("synchronize", Synchronized, PullRequestChange::Updated),
            ("converted_to_draft", ConvertedToDraft, PullRequestChange::Draft),
            ("ready_for_review", ReadyForReview, PullRequestChange::Resumed),
            ("closed", Closed, PullRequestChange::Closed),
            ("reopened", Reopened, PullRequestChange::Resumed),
        ] {
            let case = format!("{dialect:?} {action}");
            forge.update_pull(APP, number, SignedDuration::ZERO, |pull| {
                pull.is_open = action != Closed;
                pull.is_draft = action == ConvertedToDraft;
            });
            let pull = client.pull_request(*id, APP, 1).await.unwrap().unwrap();
            let rebuilt = client.pull_request_event(&pull, action, Some(&"b".repeat(40))).await.unwrap().unwrap();
            let original: Value = serde_json::from_str(&forge.pull_hook_body(APP, number, spelling)).unwrap();
            for field in ["/action", "/object_attributes/action", "/changes/title", "/changes/draft"] {
                assert_eq!(rebuilt.pointer(field), original.pointer(field), "{case} {field}");
            }
            for body in [original, rebuilt] {
                forge.send_pull_hook(&body.to_string()).await;
                let sent = site.last_hook();
                let hook = sent.read();
                let change = build_change(*kind, &hook.name, &hook.outline).expect(&case);
                assert_eq!((change.change, change.head_sha.as_str()), (expected_change, SHA), "{case}");
                assert_eq!((number_in(&change.ref_name), change.is_from_fork), (Some("1"), false), "{case}");
                assert_eq!(hook.subject.expect(&case).id, Some(*id), "{case}");
                let read = hook.pull.expect(&case);
                assert_eq!((read.number, read.action, &read.state), (1, action, &pull.state), "{case}");
            }
        }

        forge.send_pull_hook(&forge.pull_hook_body(APP, number, "labeled")).await;
        let sent = site.last_hook();
        let hook = sent.read();
        assert_eq!(build_change(*kind, &hook.name, &hook.outline), None, "{dialect:?}");
        assert_eq!(hook.pull, None, "{dialect:?}");
    }
}
