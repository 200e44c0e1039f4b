//! An endpoint receives only what it has asked for: the refs of reviews, and the two kinds of events.

use serde_json::{Value, json};
use surehook_app::access::tokens;
use surehook_app::alerts::doctor;
use surehook_core::model::endpoints::filter::REVIEW_PREFIXES;
use surehook_outbox::Outbox;
use surehook_outbox::model::scope::Scope;
use surehook_test_app::{request, view};

use super::Site;
use crate::operations::{HOUR_AGO, show_endpoint};

const ORDER: &str = r#"SELECT outbox_enqueue('order.paid', 'team/order-1', '{"event_type": "order.paid"}')"#;

impl Site {
    /// The results and observations of `doctor` about endpoints, one per line.
    async fn endpoint_findings(&self) -> String {
        let report = view(doctor::check(&self.app.app).await);
        let findings = report["findings"].as_array().unwrap().iter().filter(|finding| finding["check"] == "endpoint");
        let line = |finding: &Value| {
            format!("{}: {}", finding["result"].as_str().unwrap(), finding["found"].as_str().unwrap())
        };
        Vec::from_iter(findings.map(line)).join("\n")
    }

    /// The types of the events that the endpoint received, sorted.
    fn types(&self, name: &str) -> String {
        let mut types = self.field(name, "event_type");
        types.sort();
        types.join(" ")
    }
}

#[tokio::test]
async fn the_refs_of_reviews_are_sent_only_if_a_pattern_includes_them() {
    let reviews = "pull/1/head merge-requests/1/head pull-requests/1/from changes/01/1/1";
    assert_eq!(reviews.split(' ').count(), REVIEW_PREFIXES.len());
    let all = format!("heads/main {reviews} notes/commits");
    let cases = [
        (json!({}), "heads/main notes/commits"),
        (json!({ "skip_ci": true }), "heads/main notes/commits"),
        (json!({ "refs": ["!refs/pull/*"] }), "heads/main notes/commits"),
        (json!({ "format": "gitea" }), "heads/main"),
        (json!({ "refs": ["refs/pull/*"] }), "pull/1/head"),
        (json!({ "refs": ["refs/*"] }), all.as_str()),
    ];
    let site = Site::new().await;
    for (number, (options, _)) in cases.iter().enumerate() {
        site.add(&format!("live-{number}"), options.clone()).await;
    }
    let work = site.checkout().await;
    work.commit("a", "").await;
    for name in all.split(' ') {
        site.push(&work, &format!("HEAD:refs/{name}")).await;
    }
    for (number, (options, _)) in cases.iter().enumerate() {
        let name = format!("backfilled-{number}");
        site.add(&name, options.clone()).await;
        site.app.backfill(&name, json!({ "since": HOUR_AGO })).await;
    }
    site.settled(6).await;

    for (number, (options, expected)) in cases.iter().enumerate() {
        for name in [format!("live-{number}"), format!("backfilled-{number}")] {
            assert_eq!(site.field(&name, "ref").join(" ").replace("refs/", ""), *expected, "{name}: {options}");
        }
    }
}

#[tokio::test]
async fn doctor_names_the_endpoints_that_an_upgrade_has_left_without_the_refs_of_reviews() {
    let site = Site::new().await;
    site.app.create_repository("other").await;
    site.add("plain", json!({})).await;
    site.add("skipping", json!({ "skip_ci": true })).await;
    site.add("excluding", json!({ "refs": ["!refs/pull/*"] })).await;
    site.add("including", json!({ "refs": ["refs/*"] })).await;
    site.add("forge", json!({ "format": "gitea" })).await;
    site.add("elsewhere", json!({ "repository": "other" })).await;
    site.app.execute("UPDATE endpoints SET had_review_refs = true").await;
    site.add("new", json!({})).await;
    let work = site.checkout().await;
    site.push_file(&work, "a").await;
    site.push(&work, "main:refs/pull/1/head").await;

    let expected = "warn: since the upgrade, the refs of reviews, such as \"refs/pull/1/head\", are no longer sent to \
                    endpoints plain, skipping";
    assert_eq!(site.endpoint_findings().await, expected);
    site.set("plain", json!({ "branches": ["*"], "tags": ["*"] })).await;
    site.set("skipping", json!({ "refs": ["refs/*"] })).await;
    assert_eq!(site.endpoint_findings().await, "");
}

#[tokio::test]
async fn an_empty_list_of_event_types_is_refused_but_clears_a_filter() {
    let site = Site::new().await;
    let url = site.receiver.url("/");
    for format in ["native", "github"] {
        for key in ["event_types", "event_type"] {
            let error = site.try_add("empty", &url, json!({ "format": format, key: [] })).await.unwrap_err();
            assert!(error.contains("name at least one type, or * for every type"), "{error}");
        }
    }
    let customer = json!({ "owner": "team", "repository": "team/*", "event_types": ["order.sent"], "tags": ["v*"] });
    site.add("customer", customer).await;
    assert!(site.try_set("customer", json!({ "event_types": [] })).await.is_err());
    assert_eq!(show_endpoint(&site.app, "customer").await["event_types"], json!(["order.sent"]));

    site.set("customer", json!({ "event_types": ["*"], "tags": [] })).await;
    site.push_file(&site.checkout().await, "a").await;
    site.app.execute(ORDER).await;
    site.settled(2).await;
    assert_eq!(site.types("customer"), "RepositoryPushed order.paid");
}

#[tokio::test]
async fn a_list_in_one_event_type_is_refused_unless_it_is_stored() {
    let site = Site::new().await;
    let of_type = |name: &str| json!({ "repository": "team/*", "event_types": [name] });
    let error = site.try_add("list", &site.receiver.url("/"), of_type("a,b")).await.unwrap_err();
    assert!(error.contains(r#""a,b" is not a list"#), "{error}");
    let token = request(json!({ "owner": "acme", "manage": true, "event_types": ["a,b"] }));
    assert!(tokens::create(&site.app.app, token).await.is_err());

    site.add("stored", of_type("c")).await;
    site.try_set("stored", of_type("a,b")).await.unwrap_err();
    site.app.execute(r#"UPDATE endpoints SET event_types = '{"a,b"}'"#).await;
    site.set("stored", json!({ "event_types": ["a,b", "c"] })).await;
    site.add("escaped", of_type("a[,]b")).await;
    site.add("alternatives", of_type("{a,b}")).await;

    for name in ["a,b", "a"] {
        site.app.execute(&format!(r#"SELECT outbox_enqueue('{name}', 'team/1', '{{"event_type": "{name}"}}')"#)).await;
    }
    site.settled(2).await;
    assert_eq!(["stored", "escaped", "alternatives"].map(|name| site.types(name)), ["a,b", "a,b", "a"]);
}

#[tokio::test]
async fn a_new_endpoint_receives_the_kind_that_it_names_or_implies() {
    let cases = [
        (json!({ "repository": "*", "branches": ["main"] }), "RepositoryPushed"),
        (json!({ "repository": "team/*", "skip_deletions": true }), "RepositoryPushed"),
        (json!({ "repository": "*", "expect_status": "ci" }), "RepositoryPushed"),
        (json!({ "repository": "*", "event_types": ["push"] }), "RepositoryPushed"),
        (json!({ "repository": "*", "event_types": ["?*"] }), "order.paid"),
        (json!({ "repository": "*", "event_types": ["*"], "branches": ["main"] }), "RepositoryPushed order.paid"),
        (json!({ "repository": null, "owner": "team", "branches": ["main"] }), "order.paid"),
    ];
    let site = Site::new().await;
    for (number, (options, _)) in cases.iter().enumerate() {
        site.add(&number.to_string(), options.clone()).await;
    }
    site.push_file(&site.checkout().await, "a").await;
    site.app.execute(ORDER).await;
    site.settled(2).await;

    for (number, (options, expected)) in cases.iter().enumerate() {
        assert_eq!(site.types(&number.to_string()), *expected, "{options}");
    }
    assert_eq!(site.endpoint_findings().await, "");
}

#[tokio::test]
async fn with_both_kinds_a_new_endpoint_for_everything_must_choose() {
    // These sort before the type of a push, between it and surehook's own types, and after those.
    for event_type in ["OrderPaid", "order.paid", "user.created"] {
        let site = Site::new().await;
        site.push_file(&site.checkout().await, "a").await;
        site.add("earlier", json!({ "repository": "*" })).await;
        site.add("narrow", json!({})).await;
        site.app.execute(&format!("SELECT outbox_enqueue('{event_type}', 'id', '1')")).await;

        let added = site.try_add("all", &site.receiver.url("/"), json!({ "repository": "*" })).await;
        let widened = site.try_set("narrow", json!({ "repositories": ["*", "!other/*"] })).await;
        for error in [added.unwrap_err(), widened.unwrap_err()] {
            assert!(error.contains("--event-type '?*' for the application's events"), "{error}");
        }
        site.add("all", json!({ "repository": "*", "all_event_types": true })).await;
    }
}

#[tokio::test]
async fn beside_customers_or_their_events_a_glob_that_matches_a_repository_must_choose() {
    for evidence in ["event", "endpoint", "token"] {
        let site = Site::new().await;
        site.add("earlier", json!({ "repository": "team/*" })).await;
        match evidence {
            "event" => site.app.execute("SELECT outbox_enqueue('order.paid', 'globex/1', '1')").await,
            "endpoint" => drop(site.add("customer", json!({ "owner": "globex", "repository": null })).await),
            _ => drop(site.app.token(json!({ "owner": "globex" })).await),
        }

        for glob in ["team/*", "t*", "*"] {
            let error = site.try_add("ci", &site.receiver.url("/"), json!({ "repository": glob })).await.unwrap_err();
            assert!(error.contains("--event-type 'push' for pushes"), "{evidence} {glob}: {error}");
        }
        site.try_set("earlier", json!({ "repository": "*" })).await.unwrap_err();

        site.set("earlier", json!({ "repositories": ["team/*", "!team/old-*"] })).await;
        site.add("one-repository", json!({})).await;
        site.add("no-repository", json!({ "repository": "globex/*" })).await;
        site.add("forge", json!({ "repository": "team/*", "format": "github" })).await;
        site.add("owned", json!({ "repository": "team/*", "owner": "team" })).await;
        site.add("ci", json!({ "repository": "team/*", "event_types": ["push"] })).await;
    }
}

#[tokio::test]
async fn a_stored_glob_alerts_only_once_it_gets_both_kinds() {
    let site = Site::new().await;
    site.add("ci", json!({ "repository": "team/*" })).await;
    site.add("services", json!({ "repository": "team/a*" })).await;
    site.add("billing", json!({ "repository": "globex/*" })).await;
    let alerts = async || {
        site.app.check_health().await;
        let open = site.app.open_alerts().await;
        open.iter().map(|alert| format!("{} {}", alert["kind"], alert["details"])).collect::<Vec<_>>().join("\n")
    };
    site.push_file(&site.checkout().await, "a").await;
    site.app.execute("SELECT outbox_enqueue('order.paid', 'globex/1', '1')").await;
    assert_eq!(alerts().await, "");

    site.app.execute(ORDER).await;
    assert_eq!(alerts().await, r#""event_kinds_mixed" "both pushes and your application's events go to endpoint ci""#);
    assert!(site.endpoint_findings().await.contains("fail: both pushes"));
    site.set("ci", json!({ "event_types": ["push"] })).await;
    assert_eq!(alerts().await, "");
}

#[tokio::test]
async fn a_stored_endpoint_keeps_both_kinds_and_fails_doctor_until_it_chooses() {
    let site = Site::new().await;
    site.add("ci", json!({ "repository": "*" })).await;
    site.add("billing", json!({ "repository": "*" })).await;
    assert_eq!(site.endpoint_findings().await, "");
    site.app.execute(ORDER).await;
    site.settled(1).await;
    site.set("ci", json!({ "repository": "*", "branches": ["main"] })).await;
    site.app.execute(ORDER).await;
    site.settled(2).await;
    site.push_file(&site.checkout().await, "a").await;
    site.settled(3).await;

    assert_eq!(site.types("ci"), "RepositoryPushed order.paid order.paid");
    let found = site.endpoint_findings().await;
    assert!(found.starts_with("fail: ") && found.ends_with("go to endpoints billing, ci"), "{found}");
    site.set("ci", json!({ "event_types": ["push"] })).await;
    for types in ["?*", "order.*", "*"] {
        site.set("billing", json!({ "event_types": [types] })).await;
        assert_eq!(site.endpoint_findings().await, "", "{types}");
    }
}

#[tokio::test]
async fn beside_pushes_the_library_keeps_a_stored_endpoint_and_refuses_a_new_one_without_types() {
    let site = Site::new().await;
    let outbox = Outbox::builder(site.app.database_url()).connect().await.unwrap();
    let endpoint = |name: &str| outbox.endpoint(name, site.receiver.url(&format!("/{name}"))).allow_private(true);
    endpoint("stored").save().await.unwrap();
    site.push_file(&site.checkout().await, "a").await;

    assert_eq!(endpoint("stored").save().await.unwrap().event_types, None);
    let error = endpoint("new").save().await.unwrap_err().to_string();
    assert!(error.contains("would also receive the pushes"), "{error}");
    let error = endpoint("new").scope(Scope::Group("team".into())).save().await.unwrap_err().to_string();
    assert!(error.contains("would also receive the pushes"), "{error}");
    endpoint("orders").scope(Scope::Group("orders".into())).save().await.unwrap();
    let error = endpoint("new").event_types(Vec::<String>::new()).save().await.unwrap_err().to_string();
    assert!(error.contains("name at least one type"), "{error}");
    endpoint("new").event_types(["?*"]).save().await.unwrap();
}
