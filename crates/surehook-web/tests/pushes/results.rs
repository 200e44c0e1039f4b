//! A row shows what happened to its own push, and the filters find the rows by what they show.

use serde_json::{Value, json};
use surehook_app::PageRequest;
use surehook_app::pushes::{build_list, progress};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::forge::{Dialect, MockForge};
use surehook_testkit::receiver::Receiver;

use crate::browser::Browser;
use crate::builds::deadlines::{deliver_commit, prepare};
use crate::problems::{assert_reported, observed_app};

/// The commits of the matching builds, oldest first, from pages of one build.
async fn commits(test: &TestApp, query: Value) -> Vec<String> {
    let mut page = PageRequest::first(1);
    let mut commits = Vec::new();
    loop {
        let found = Box::pin(build_list::list(&test.app, request(query.clone()), page.clone())).await.unwrap();
        commits.extend(found.items.into_iter().map(|build| build.commit));
        page.cursor = found.next_cursor;
        if page.cursor.is_none() {
            commits.reverse();
            return commits;
        }
    }
}

async fn status(test: &TestApp, sha: &str, query: Value) -> Value {
    view(Box::pin(progress::of_commit(&test.app, sha, request(query))).await.unwrap())
}

#[tokio::test]
async fn only_a_commit_that_was_built_has_a_result_of_its_own() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    let checkout = prepare(&test, "app", &receiver, json!({})).await;
    let token = test.token(json!({ "status": ["*"] })).await;
    let report = async |sha: &str, state: &str, description: &str| {
        let body = json!({ "state": state, "context": "ci/test", "description": description });
        test.call(&token, "POST", &format!("/api/v3/repos/app/statuses/{sha}"), Some(&body)).await;
    };
    let missed = deliver_commit(&test, &checkout, "main", "1").await;
    assert_eq!(check.states_after(2).await, "missing");
    let cancelled = deliver_commit(&test, &checkout, "main", "2").await;
    report(&cancelled, "failure", "Has been cancelled").await;
    let passed = deliver_commit(&test, &checkout, "main", "3").await;
    report(&passed, "failure", "").await;
    let unbuilt = deliver_commit(&test, &checkout, "main", "4").await;
    let failed = deliver_commit(&test, &checkout, "main", "5").await;
    report(&failed, "success", "").await;
    assert_eq!(check.states_after(0).await, ["finished"; 5].join(" "));
    // Reruns reverse both results after the last check.
    report(&passed, "success", "").await;
    report(&failed, "failure", "").await;

    for (sha, result, covered_by, overall) in [
        (&missed, "covered", Some(&passed), "success"),
        (&cancelled, "cancelled", Some(&passed), "failure"),
        (&passed, "passed", None, "success"),
        (&unbuilt, "covered", Some(&failed), "failure"),
        (&failed, "failed", None, "failure"),
    ] {
        let progress = status(&test, sha, json!({})).await;
        let fields = ["result", "covered_by", "was_missed"].map(|name| &progress["pushes"][0]["outcome"][name]);
        assert_eq!(json!(fields), json!([result, covered_by, *sha == missed]));
        assert_eq!(progress["result"], overall);
    }
    for (query, expected) in [
        (json!({ "state": "failed", "ref": "main" }), vec![&failed]),
        (json!({ "state": "failed", "ref": "other" }), vec![]),
        (json!({ "state": "passed" }), vec![&passed]),
        (json!({ "state": "cancelled" }), vec![&cancelled]),
        (json!({ "state": "covered" }), vec![&missed, &unbuilt]),
        (json!({ "state": "covered", "commit": unbuilt }), vec![&unbuilt]),
        (json!({ "state": "missed" }), vec![&missed]),
        (json!({ "state": "late" }), vec![&missed]),
        (json!({ "state": "never_built" }), vec![]),
    ] {
        assert_eq!(json!(commits(&test, query.clone()).await), json!(expected), "{query}");
    }
    let page = Browser::sign_in(&test).await.page("/-/builds?state=missed&ref=main").await;
    let reason = format!(">included in the later commit {passed:.7}, which passed<");
    for part in [">Covered</span>", ">Missed</span>", &reason, "builds?state=failed&amp;ref=main", "pushes?ref=main"] {
        assert!(page.contains(part), "{part}: {page}");
    }
}

#[tokio::test]
async fn a_tab_shows_every_state_that_a_url_can_select() {
    let test = observed_app().await;
    let browser = Browser::sign_in(&test).await;

    for state in build_list::BuildFilter::WORDS {
        let page = browser.page(&format!("/-/builds?state={state}")).await;
        let (_, from_tabs) = page.split_once("aria-label=\"Builds\"").unwrap();
        let (visible_tabs, _) = from_tabs.split_once("</summary>").unwrap();

        let selected = format!("aria-current=\"true\">{}<", state.replace('_', " "));
        assert!(visible_tabs.to_lowercase().contains(&selected), "{state}: {visible_tabs}");
        assert_eq!(visible_tabs.matches("aria-current").count(), 1, "{state}: {visible_tabs}");
    }
}

#[tokio::test]
async fn a_missing_build_leads_to_its_commit_and_to_commands_that_can_be_run() {
    let receiver = Receiver::accepting().await;
    let test = observed_app().await;
    let _worker = test.start_worker();
    let mut check = test.start_deadline_check().await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*", "expect_status": "*" })).await;
    let forge = MockForge::start(Dialect::Github).await;
    forge.create("acme/app");
    let earlier = forge.commit("acme/app", "main");
    test.add_forge(&forge, json!({ "name": "acme", "kind": "github", "org": "acme" })).await.unwrap();
    for (sha, query, expected) in [
        (&earlier[..7], json!({}), true),
        (&earlier[..], json!({ "repository": "acme/app", "ref": "main" }), true),
        (&earlier[..], json!({ "ref": "topic" }), false),
        ("1234567", json!({}), false),
    ] {
        assert_eq!(status(&test, sha, query).await["predates_connection"], expected);
    }

    let lost = forge.commit("acme/app", "main");
    test.fetch_remote("acme/app").await.unwrap();
    assert_eq!(check.states_after(2).await, "missing");
    let build = &test.builds(json!({})).await[0];
    let [delivery_id, event_id] = ["delivery_id", "event_id"].map(|name| build[name].as_str().unwrap());
    let alert = assert_reported(&test, "build_missing").await;
    let heading = forge.git("acme/app", ["log", "-1", "--format=\"%s\" by %an", "main"]);
    assert!(alert["details"].as_str().unwrap().contains(&heading), "{alert}");
    for command in ["delivery explain", "build dismiss"] {
        assert!(alert["what_to_do"].to_string().contains(&format!("{command} {delivery_id:.8}")), "{alert}");
    }

    let reader = Browser::with_token(&test, json!({ "read": ["acme/app"] })).await;
    for (browser, has_actions) in [(Browser::sign_in(&test).await, true), (reader, false)] {
        let page = browser.page(&format!("/-/events/{event_id}")).await;
        assert!(page.contains(&format!("href=\"{}/acme/app/commit/{lost}\"", forge.url())), "{page}");
        assert_eq!([">Redeliver with a new id<", ">Dismiss<"].map(|label| page.contains(label)), [has_actions; 2]);
    }
}
