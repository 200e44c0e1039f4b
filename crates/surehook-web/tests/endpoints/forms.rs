//! The event types that the dashboard's forms store.

use crate::browser::Browser;
use crate::support::test_app;

const URL: &str = "https://receiver.example.com/";

async fn csrf_field(browser: &Browser<'_>) -> String {
    let page = browser.page("/-/add-endpoint").await;
    format!("csrf={}", page.split("name=\"csrf\" value=\"").nth(1).unwrap().split('"').next().unwrap())
}

#[tokio::test]
async fn each_form_stores_its_own_kind_of_events() {
    let test = test_app().await;
    let browser = Browser::sign_in(&test).await;
    let csrf = csrf_field(&browser).await;
    for fields in [
        "name=application&events=on",
        "name=application-star&events=on&event_types=*",
        "name=aggregate&aggregate_id=id",
        "name=customer&owner=acme&repository=",
        "name=ci&repository=*",
        "name=ci-both&repository=*&event_types=*",
    ] {
        browser.submit("/-/add-endpoint", &format!("{csrf}&url={URL}&{fields}")).await;
    }
    let receivers = "SELECT string_agg(name, ' ' ORDER BY name) FROM endpoints
                       JOIN outbox_matching_endpoints($1, $2, $2) USING (endpoint_id)";
    for (event_type, aggregate, expected) in [
        ("RepositoryPushed", "app", "ci ci-both"),
        ("order.paid", "id", "aggregate application application-star ci-both"),
        ("order.paid", "acme/order-1", "application application-star ci-both customer"),
    ] {
        let row = test.sql.query_one(receivers, &[&event_type, &aggregate]).await.unwrap();
        assert_eq!(row.get::<_, &str>(0), expected);
    }
}

#[tokio::test]
async fn emptying_the_event_types_is_refused() {
    let test = test_app().await;
    test.add_endpoint("billing", URL, serde_json::json!({ "repository": "*", "event_types": ["order.paid"] })).await;
    let browser = Browser::sign_in(&test).await;
    let csrf = csrf_field(&browser).await;
    let form = format!("{csrf}&original=event_types%3Dorder.paid&event_types=");
    let page = browser.refusal("/-/endpoints/billing/edit", &form).await;
    assert!(page.contains("name at least one type"), "{page}");
}
