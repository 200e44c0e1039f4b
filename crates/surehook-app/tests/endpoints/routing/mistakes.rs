//! Globs as event types, and the warnings about settings that match nothing that exists.

use serde_json::{Value, json};
use surehook_app::alerts::doctor;
use surehook_app::repositories::watches;
use surehook_test_app::{TestApp, request, view};

use super::{REPOSITORY, Site};
use crate::operations::{HOUR_AGO, show_endpoint, warnings};

const URL: &str = "http://127.0.0.1:9/";

/// The findings of `doctor` that contain this text.
async fn findings(app: &TestApp, text: &str) -> Vec<Value> {
    let report = view(Box::pin(doctor::check(&app.app)).await);
    let all = report["findings"].as_array().unwrap().iter();
    all.filter(|finding| finding["found"].as_str().unwrap().contains(text)).cloned().collect()
}

#[tokio::test]
async fn globs_select_live_and_backfilled_events_once() {
    let site = Site::new().await;
    let orders = json!({ "repository": "*", "event_types": ["order.*", "*.paid"] });
    assert_eq!(site.add("live", orders.clone()).await, "");
    assert_eq!(site.add("all", json!({ "repository": "*", "event_types": ["*"] })).await, "");
    site.add("github", json!({ "format": "github", "event_types": ["*"] })).await;
    assert_eq!(show_endpoint(&site.app, "github").await["event_types"], json!(["push", "create", "delete"]));

    let commit = site.push_file(&site.checkout().await, "file").await;
    site.app
        .execute(
            "SELECT outbox_publish(type, 'a', jsonb_build_object('after', type))
               FROM unnest('{order.paid, user.created, invoice.paid}'::text[]) AS type",
        )
        .await;
    site.settled(4).await;
    let mut late = orders;
    late["backfill_since"] = json!(HOUR_AGO);
    site.add("late", late).await;
    site.settled(4).await;

    for name in ["live", "late"] {
        assert_eq!(site.field(name, "after"), ["order.paid", "invoice.paid"], "{name}");
        assert_eq!(show_endpoint(&site.app, name).await["warnings"], json!([]), "{name}");
    }
    let all = site.field("all", "after");
    assert!(all.len() == 4 && all.contains(&commit), "{all:?}");
}

#[tokio::test]
async fn the_endpoint_of_an_application_causes_no_warning() {
    let app = TestApp::new().await;
    let add = async |name: &str, options: Value| {
        warnings(&app.try_add_endpoint(name, URL, options).await.unwrap()).join("\n")
    };
    assert_eq!(add("customer", json!({ "repository": "customer-42/*" })).await, "");
    assert_eq!(add("billing", json!({ "repository": "*", "event_types": ["OrderPaid"] })).await, "");
    assert_eq!(findings(&app, "matches nothing").await, [Value::Null; 0]);

    // With repositories and no other events, the glob is more probably a mistake.
    app.create_repository(REPOSITORY).await;
    assert!(add("typo", json!({ "repository": "taem/*" })).await.contains("no repository in taem/*"));
    assert!(add("early", json!({ "repository": "*", "event_types": ["release"] })).await.contains("matches nothing"));

    app.execute("SELECT outbox_publish('release', 'customer-1/a', '{}')").await;
    assert_eq!(add("next", json!({ "repository": "customer-43/*" })).await, "");
    for name in ["customer", "billing", "early"] {
        let shown = show_endpoint(&app, name).await;
        assert!(shown["scope_warning"].is_null() && shown["event_type_warning"].is_null(), "{shown}");
    }
    assert_eq!(findings(&app, "matches nothing").await, [Value::Null; 0]);
    for (name, key, value) in [("a", "format", json!("github")), ("b", "branches", json!(["main"]))] {
        let warning = add(name, json!({ "repository": "taem/*", key: value })).await;
        assert!(warning.contains("no repository in taem/*"), "{key}: {warning}");
    }
}

#[tokio::test]
async fn an_aggregate_that_looks_like_a_glob_is_reported_until_it_has_an_event() {
    let site = Site::new().await;
    let warning = site.add("orders", json!({ "aggregate_id": "order-*" })).await;
    assert!(warning.contains("use --repo 'order-*' instead of --aggregate"), "{warning}");
    assert_eq!(site.add("guid", json!({ "aggregate_id": "{0a-1b}" })).await, "");
    assert_eq!(findings(&site.app, "endpoint orders receives only the aggregate").await.len(), 1);

    site.app.execute("SELECT outbox_enqueue('T', 'order-*', '{}')").await;
    assert_eq!(show_endpoint(&site.app, "orders").await["warnings"], json!([]));
}

#[tokio::test]
async fn a_branch_is_reported_only_if_the_repositories_have_others() {
    let site = Site::new().await;
    assert_eq!(site.add("early", json!({ "branches": ["master"] })).await, "", "the repository is empty");
    let work = site.checkout().await;
    site.push_file(&work, "file").await;
    site.push(&work, "HEAD:refs/heads/feature/a").await;
    site.app.create_repository("team/empty").await;
    let found =
        findings(&site.app, "endpoint early selects the branch master, which none of its repositories has").await;
    assert_eq!(found.len(), 1);
    assert_eq!((&found[0]["result"], &found[0]["kind"]), (&json!("warn"), &json!("endpoint_unused")));

    let cases = [
        (json!({ "branches": ["master"] }), true),
        (json!({ "branches": ["master"], "repository": "team/*" }), true),
        (json!({ "branches": ["master", "release/*"] }), true),
        (json!({ "branches": ["feature"] }), true),
        (json!({ "refs": ["refs/heads/master"] }), true),
        (json!({ "refs": ["refs/heads/feature"] }), false),
        (json!({ "branches": ["master", "main"] }), false),
        (json!({ "branches": ["main"], "repositories": ["team/empty", REPOSITORY] }), false),
        (json!({ "branches": ["master"], "repository": "team/empty" }), false),
        (json!({ "branches": ["release/*"] }), false),
        (json!({ "branches": ["!master"] }), false),
    ];
    for (number, (options, is_reported)) in cases.into_iter().enumerate() {
        let warning = site.add(&number.to_string(), options.clone()).await;
        assert_eq!(warning.contains("such as --branch 'main'"), is_reported, "{options}: {warning}");
    }
    assert!(site.set("early", json!({ "branches": ["trunk"] })).await.contains("the branch trunk"));
    site.push(&work, "HEAD:refs/heads/trunk").await;
    assert_eq!(findings(&site.app, "endpoint early").await, [Value::Null; 0]);
}

#[tokio::test]
async fn a_watch_with_only_work_trees_is_reported() {
    let app = TestApp::new().await;
    let directory = tempfile::tempdir().unwrap();
    let root = directory.path().canonicalize().unwrap();
    let watch = async |name: &str| {
        let saved = Box::pin(watches::watch(&app.app, request(json!({ "path": root.join(name) })))).await.unwrap();
        warnings(&view(saved)).join("\n")
    };
    for path in ["work", "projects/team/app"] {
        app.git.ok(["init", "--quiet", root.join(path).to_str().unwrap()]).await;
    }
    std::fs::create_dir(root.join("empty")).unwrap();
    assert_eq!(watch("empty").await, "");
    assert!(watch("work").await.contains("work is a work tree"));
    let warning = watch("projects").await;
    assert!(warning.contains("projects/team/app") && warning.contains("surehook repo unwatch"), "{warning}");
    let found = findings(&app, "only bare repositories").await;
    assert_eq!(Vec::from_iter(found.iter().map(|finding| finding["result"].as_str().unwrap())), ["warn", "warn"]);

    app.git.ok(["init", "--quiet", "--bare", root.join("projects/lib.git").to_str().unwrap()]).await;
    assert!(!watch("projects").await.contains("work tree"));
    assert_eq!(findings(&app, "only bare repositories").await.len(), 1);
}

#[tokio::test]
async fn saving_warns_about_lost_headers_and_alerts() {
    let site = Site::new().await;
    site.add("ci", json!({ "headers": { "Authorization": "Bearer hunter2", "X-Team": "a" } })).await;
    assert_eq!(site.set("ci", json!({ "headers": { "authorization": "***", "X-Team": "b" } })).await, "");
    let warning = site.set("ci", json!({ "headers": { "X-Team": "c" } })).await;
    assert!(warning.contains("authorization was removed") && !warning.contains("hunter2"), "{warning}");

    assert!(site.add("new", json!({ "owner": "team" })).await.contains("failures open no alert"));
    assert!(site.set("ci", json!({ "owner": "team" })).await.contains("failures open no alert"));
    assert_eq!(site.set("ci", json!({ "headers": {} })).await, "");
    site.set("ci", json!({ "expect_status": "*" })).await;
    assert!(warnings(&show_endpoint(&site.app, "ci").await).concat().contains("missing builds open no alert"));
}

#[tokio::test]
async fn an_expected_status_that_is_a_result_or_a_list_is_saved_with_a_warning() {
    let site = Site::new().await;
    let cases = [
        ("success", Some("use '*'")),
        ("200", Some("use '*'")),
        ("2xx,302", Some("use '*'")),
        ("lint, test", Some("use '{lint,test}'")),
        ("{lint,test}", None),
        ("test (linux, 3.12)", None),
        ("ci/success", None),
    ];
    for (number, (glob, advice)) in cases.into_iter().enumerate() {
        let text = site.add(&format!("ci-{number}"), json!({ "expect_status": glob })).await;
        assert_eq!(text.contains("--expect-status takes a glob of contexts"), advice.is_some(), "{glob}: {text}");
        assert!(text.contains(advice.unwrap_or_default()), "{glob}: {text}");
    }
}
