//! The dashboard's search, its text from outside, and its form for forges.

use serde_json::json;
use surehook_app::{PageRequest, deliveries, forges};
use surehook_testkit::forge::{Dialect, MockForge, TOKEN};
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::browser::Browser;
use crate::support::test_app;

#[tokio::test]
async fn search_finds_the_names_that_the_token_may_see() {
    let test = test_app().await;
    for name in ["shop/web", "shop/private", "tools"] {
        test.create_repository(name).await;
    }
    test.add_endpoint("shop-ci", "http://127.0.0.1:1/", json!({ "repository": "*" })).await;
    let names = ["shop/web", "shop/private", "tools", "shop-ci"];
    for (grants, expected) in [
        (json!({ "is_admin": true }), &["shop/web", "shop/private", "shop-ci"][..]),
        (json!({ "read": ["shop/web", "tools"] }), &["shop/web"]),
    ] {
        let page = Browser::with_token(&test, grants).await.page("/-/search?q=SHOP").await;
        assert_eq!(Vec::from_iter(names.into_iter().filter(|name| page.contains(name))), expected);
    }
}

#[tokio::test]
async fn alerts_read_as_sentences_and_no_page_has_a_bidirectional_control() {
    let test = test_app().await;
    let receiver = Receiver::start(|_| MockResponse::status(400)).await;
    let _worker = test.start_worker();
    test.create_repository("app").await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "*", "max_attempts": 1 })).await;
    test.add_endpoint("ops", &receiver.url("/"), json!({ "alerts": true, "max_attempts": 1 })).await;
    let work = test.checkout("app").await;
    work.commit("file", "text").await;
    test.push(&work, "HEAD:refs/heads/fix\u{202e}niam").await;
    test.until("(SELECT count(*) FROM outbox_dlq) = 1").await;
    test.send_alerts().await;
    test.until("(SELECT count(*) FROM outbox_dlq) = 2").await;

    let browser = Browser::sign_in(&test).await;
    let mut shown = Vec::new();
    for path in ["", "events", "deliveries", "dead-letters"] {
        let page = browser.page(&format!("/-/{path}")).await;
        // The overview lists only pushes.
        assert!(
            path.is_empty() || page.contains(">Alert: Webhooks could not be delivered: endpoint ci"),
            "{path}: {page}"
        );
        assert!(page.contains(r"fix\u202eniam") && !page.contains("surehook.alerts/"), "{path}: {page}");
        shown.push(page);
    }
    let all = deliveries::list(&test.app, deliveries::DeliveryQuery::default(), PageRequest::first(10)).await.unwrap();
    for delivery in all.items {
        shown.push(browser.page(&format!("/-/deliveries/{}", delivery.delivery_id)).await);
        shown.push(browser.page(&format!("/-/events/{}", delivery.event_id)).await);
    }
    assert_eq!(shown.iter().find(|page| page.contains('\u{202e}')), None);
}

#[tokio::test]
async fn a_forge_is_added_without_showing_its_token() {
    let test = test_app().await;
    let mock = MockForge::start(Dialect::Gitea).await;
    mock.create("acme/app");
    mock.commit("acme/app", "main");
    let browser = Browser::sign_in(&test).await;
    let form = browser.page("/-/add-forge").await;
    let csrf = form.split("name=\"csrf\" value=\"").nth(1).unwrap().split('"').next().unwrap();
    let fields = format!("csrf={csrf}&kind=gitea&url={}&org=acme&token={TOKEN}&allow_private=on", mock.url());
    assert!(form.contains("read:organization") && form.contains("read_api"), "{form}");
    let refused = browser.refusal("/-/add-forge", &fields.replace(TOKEN, "wrong")).await;
    assert!(refused.contains("the forge rejected the token.") && refused.contains("read:issue"), "{refused}");
    assert!(!refused.contains("HTTP 401") && !refused.contains("/api/v1"), "{refused}");
    let added = String::from_utf8(browser.submit("/-/add-forge", &fields).await.body.to_vec()).unwrap();
    let forge = forges::show(&test.app, "acme").await.unwrap();
    assert_eq!(forge.repositories, 1);
    let copyable = Vec::from_iter(added.split("<pre tabindex=\"0\">").skip(1).map(|rest| rest.split("</pre>").next()));
    assert_eq!(copyable[0], Some(forge.hook_url.as_str()));
    assert!(copyable[1].is_some_and(|secret| secret.len() > 30 && !secret.contains(' ')), "{copyable:?}");
    // The random CSRF token can contain two hyphens.
    assert!(!added.replace(csrf, "").contains("--"), "the page names no flags: {added}");
    assert!(added.contains("ALLOWED_HOST_LIST"), "{added}");
    let next_step = browser.page("/-/add-endpoint?repository=acme/*&format=gitea").await;
    assert!(next_step.contains("everything is built twice"), "{next_step}");
    let mut shown = added;
    for path in ["", "forges", "forges/acme", "audit"] {
        shown += &browser.page(&format!("/-/{path}")).await;
    }
    assert!(shown.contains("forge.add") && !shown.contains(TOKEN), "{shown}");
}
