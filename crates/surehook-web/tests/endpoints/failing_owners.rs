//! A customer's failing endpoint is reported to the application and disabled, and does not page the operator.

use serde_json::{Value, json};
use surehook_app::alerts::doctor;
use surehook_app::endpoints;
use surehook_test_app::{TestApp, view};
use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::browser::Browser;
use crate::support::test_app;

const FAILING: &str = "surehook.endpoint.failing";
const DISABLED: &str = "surehook.endpoint.disabled";
const RECOVERED: &str = "surehook.endpoint.recovered";

async fn add_customer(test: &TestApp, owner: &str, receiver: &Receiver, settings: Value) -> Value {
    let mut options = json!({ "owner": owner, "repository": format!("{owner}/*"), "secret": null });
    options.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    test.add_endpoint(owner, &receiver.url("/"), options).await
}

/// Adds the application's endpoint, which selects the three events by name.
async fn add_application(test: &TestApp) -> Receiver {
    let receiver = Receiver::accepting().await;
    let options = json!({ "repository": "*", "event_types": [FAILING, DISABLED, RECOVERED] });
    test.add_endpoint("application", &receiver.url("/"), options).await;
    receiver
}

async fn responding_with(status: u16) -> Receiver {
    Receiver::start(move |_| MockResponse::status(status)).await
}

async fn publish(test: &TestApp, owner: &str, order: u32) {
    test.execute(&format!("SELECT outbox_publish('order.paid', '{owner}/{order}', '{order}')")).await;
}

async fn notices(receiver: &Receiver, count: usize) -> Vec<Value> {
    receiver.wait_for(count).await.iter().map(|request| serde_json::from_str(request.text()).unwrap()).collect()
}

async fn deliveries_to(test: &TestApp, name: &str) -> i64 {
    test.until("NOT EXISTS (SELECT FROM outbox_staged_events)").await;
    let sql = format!(
        "SELECT count(*) FROM outbox_deliveries JOIN outbox_lanes USING (lane_id) JOIN endpoints AS e USING (endpoint_id)
          WHERE e.name = '{name}'"
    );
    test.count(&sql).await
}

/// Makes the current failures, and the deliveries behind them, ten minutes old.
async fn age_failures(test: &TestApp, count: usize) {
    test.until(&format!("(SELECT count(*) FROM endpoint_failures) = {count}")).await;
    test.execute(
        "UPDATE endpoint_failures SET began_at = began_at - interval '10 minutes', counted_s = 600, reported = 'failing'",
    )
    .await;
    test.execute("UPDATE outbox_lanes SET first_tried_at = first_tried_at - interval '10 minutes'").await;
}

async fn open_alerts(test: &TestApp) -> Vec<Value> {
    test.check_health().await;
    test.send_alerts().await;
    test.open_alerts().await
}

#[tokio::test]
async fn a_dead_endpoint_is_reported_and_disabled_and_gets_its_events_when_it_is_resumed() {
    let test = test_app().await;
    let application = add_application(&test).await;
    let customer = responding_with(500).await;
    let settings = json!({ "disable_after_s": 2, "max_attempts": 1000 });
    let added = add_customer(&test, "acme", &customer, settings).await;
    let _worker = test.start_worker();
    publish(&test, "acme", 1).await;

    let sent = notices(&application, 2).await;
    for (notice, event_type) in sent.iter().zip([FAILING, DISABLED]) {
        let fields = ["event_type", "owner", "endpoint_id", "cause"].map(|field| notice[field].clone());
        assert_eq!(json!(fields), json!([event_type, "acme", added["endpoint_id"], "http_500"]));
    }
    assert_eq!(sent[1]["message"], "The endpoint acme was disabled because it responds with HTTP 500.");
    assert_eq!(open_alerts(&test).await, [] as [Value; 0]);

    publish(&test, "acme", 2).await;
    assert_eq!(deliveries_to(&test, "acme").await, 1, "a disabled endpoint gets no new delivery");
    let page = Browser::sign_in(&test).await.page("/-/endpoints/acme").await;
    assert!(page.contains("is disabled") && !page.contains("queued until"), "{page}");

    customer.respond_to_all(MockResponse::status(200));
    assert_eq!(view(endpoints::resume(&test.app, "acme").await.unwrap())["disabled_at"], Value::Null);
    test.run_jobs().await;
    assert_eq!(notices(&application, 3).await[2]["event_type"], RECOVERED);
    test.drained().await;
    assert_eq!(test.count("SELECT count(*) FROM outbox_dlq").await, 0);
    assert_eq!(customer.requests().iter().filter(|request| request.text() == "2").count(), 1);
}

#[tokio::test]
async fn each_owner_on_one_host_has_its_own_event_and_gets_no_other() {
    let test = test_app().await;
    let application = add_application(&test).await;
    let others = Receiver::accepting().await;
    let pager = Receiver::accepting().await;
    test.add_endpoint("pager", &pager.url("/"), json!({ "alerts": true })).await;
    test.add_endpoint("everything", &others.url("/"), json!({ "repository": "*", "event_types": ["*"] })).await;
    let own_events = json!({ "owner": "acme", "repository": "*", "event_types": [DISABLED] });
    test.add_endpoint("acme-notices", &others.url("/acme"), own_events).await;
    let gone = responding_with(410).await;
    for owner in ["acme", "globex"] {
        add_customer(&test, owner, &gone, json!({})).await;
        publish(&test, owner, 1).await;
    }
    let _worker = test.start_worker();

    for receiver in [&application, &pager] {
        let sent = notices(receiver, 2).await;
        let mut owners = Vec::from_iter(sent.iter().map(|notice| notice["owner"].as_str().unwrap()));
        owners.sort_unstable();
        assert_eq!(owners, ["acme", "globex"]);
        assert!(sent.iter().all(|notice| notice["event_type"] == DISABLED && notice["cause"] == "http_410"));
    }
    assert_eq!(deliveries_to(&test, "everything").await, 2, "only the two orders");
    assert_eq!(deliveries_to(&test, "acme-notices").await, 1);
    let own = others.wait_for(3).await.into_iter().find(|request| request.path == "/acme").unwrap();
    assert_eq!(serde_json::from_str::<Value>(own.text()).unwrap()["owner"], "acme");
    assert_eq!(open_alerts(&test).await, [] as [Value; 0]);
}

#[tokio::test]
async fn failing_owners_are_notices_until_they_outnumber_those_that_work() {
    let test = test_app().await;
    let (broken, working) = (responding_with(500).await, Receiver::accepting().await);
    let _worker = test.start_worker();
    for owner in ["a", "b", "c"] {
        add_customer(&test, owner, &broken, json!({})).await;
        publish(&test, owner, 1).await;
    }
    age_failures(&test, 3).await;
    let [alert] = <[Value; 1]>::try_from(open_alerts(&test).await).unwrap();
    assert_eq!((&alert["kind"], &alert["subject"]), (&json!("endpoint_failing"), &json!("owners")));
    assert!(alert["details"].as_str().unwrap().contains("3 owners"), "{alert}");

    for owner in ["d", "e", "f"] {
        add_customer(&test, owner, &working, json!({})).await;
        publish(&test, owner, 1).await;
    }
    test.until("(SELECT count(last_success_at) FROM endpoint_successes) = 3").await;
    assert_eq!(open_alerts(&test).await, [] as [Value; 0]);
    let report = view(Box::pin(doctor::check(&test.app)).await);
    let findings = report["findings"].as_array().unwrap();
    let notices = findings.iter().filter(|finding| finding["kind"] == "endpoint_failing");
    assert_eq!(Vec::from_iter(notices.map(|finding| finding["result"].as_str().unwrap())), ["warn"; 3]);
    assert_ne!(report["result"], "fail", "{report:#}");
}

#[tokio::test]
async fn an_endpoint_without_an_owner_is_disabled_only_on_request_and_pages() {
    let test = test_app().await;
    let application = add_application(&test).await;
    let broken = responding_with(500).await;
    let mut options = json!({ "repository": "acme/*", "max_attempts": 1000, "retry_max_delay_ms": 1000 });
    let stored = test.add_endpoint("kept", &broken.url("/"), options.clone()).await;
    assert_eq!(stored["disable_after_s"], Value::Null);
    options["disable_after_s"] = json!(1);
    test.add_endpoint("disabled", &broken.url("/"), options).await;
    let _worker = test.start_worker();
    publish(&test, "acme", 1).await;

    test.until("EXISTS (SELECT FROM endpoints WHERE disabled_at IS NOT NULL)").await;
    let alerts = open_alerts(&test).await;
    let gone = Vec::from_iter(alerts.iter().filter(|alert| alert["kind"] == "endpoint_gone"));
    assert_eq!(Vec::from_iter(gone.iter().map(|alert| alert["name"].as_str().unwrap())), ["disabled"]);
    assert_eq!((deliveries_to(&test, "application").await, application.requests().len()), (0, 0));
}

#[tokio::test]
async fn an_outage_of_surehook_does_not_count_against_an_endpoint() {
    let test = test_app().await;
    let added = add_customer(&test, "acme", &Receiver::accepting().await, json!({})).await;
    let defaults = ["disable_after_s", "max_attempts", "retry_max_delay_ms"].map(|key| added[key].clone());
    assert_eq!(json!(defaults), json!([5 * 86_400, 11, 10 * 3_600_000]));
    let fail = "SELECT outbox_track_failures(ARRAY[endpoint_id], '{NULL}', ARRAY[now()], ARRAY[now()], '{dns}', false)
                  FROM endpoints";
    test.execute(fail).await;
    test.execute(
        "UPDATE outbox_uptime SET checked_at = checked_at - interval '6 days';
         UPDATE endpoint_failures SET began_at = began_at - interval '6 days', failed_at = failed_at - interval '6 days'",
    )
    .await;
    test.execute(fail).await;
    assert_eq!(test.count("SELECT count(*) FROM endpoint_failures WHERE reported IS NULL").await, 1);

    // The same time while surehook runs.
    for _ in 0..3 {
        test.execute("UPDATE outbox_uptime SET uptime_s = uptime_s + 2 * 86400").await;
        test.execute(fail).await;
    }
    assert_eq!(test.count("SELECT count(*) FROM endpoints WHERE disabled_at IS NOT NULL").await, 1);
}
