//! `endpoint test` fails where real events do, and the advice for a rejection fits the response.

use serde_json::{Value, json};
use surehook_app::deliveries;
use surehook_app::endpoints::probe::{self, TestReport, TestSubject};
use surehook_test_app::{TestApp, view};
use surehook_testkit::receiver::{MockResponse, Receiver};

/// What a faulty receiver does to a body before it verifies the signature.
type Mistake = fn(&str) -> String;

const MISTAKES: [(&str, Mistake); 4] = [
    ("encodes it again", |body| serde_json::from_str::<Value>(body).unwrap().to_string()),
    ("indents it", |body| format!("{:#}", serde_json::from_str::<Value>(body).unwrap())),
    ("reads it as Latin-1", |body| body.bytes().map(char::from).collect()),
    ("escapes HTML", |body| body.replace('&', "\\u0026")),
];
const PUBLISH: &str = r#"SELECT outbox_publish('OrderPaid', 'order-17', '{"order": 17, "shop": "Café & Co"}')"#;

async fn ping(site: &TestApp, name: &str) -> TestReport {
    probe::send(&site.app, name, TestSubject::Ping).await.unwrap()
}

#[tokio::test]
async fn a_mistake_that_breaks_the_signature_of_a_real_event_breaks_that_of_a_test() {
    let (site, receiver) = (TestApp::new().await, Receiver::accepting().await);
    site.add_endpoint("shop", &receiver.url("/shop"), json!({ "repository": "*", "event_types": ["OrderPaid"] })).await;
    let _worker = site.start_worker();
    site.execute(PUBLISH).await;
    let real = receiver.wait_for(1).await.remove(0);
    assert_eq!(real.text(), r#"{"shop": "Café & Co", "order": 17}"#, "as jsonb spells it");

    site.create_repository("app").await;
    ping(&site, "shop").await;
    for format in ["native", "github", "gitea", "gitlab"] {
        site.add_endpoint(format, &receiver.url("/"), json!({ "repository": "app", "format": format })).await;
        ping(&site, format).await;
    }

    for request in receiver.wait_for(6).await {
        for (mistake, apply) in MISTAKES {
            assert_ne!(apply(request.text()), request.text(), "accepted by a receiver that {mistake}");
        }
    }
}

#[tokio::test]
async fn the_test_of_a_template_for_an_application_points_to_a_real_event() {
    let (site, receiver) = (TestApp::new().await, Receiver::accepting().await);
    for (name, event_type, body, is_advised) in [
        ("whole", "OrderPaid", "{{ event }}", true),
        ("field", "OrderPaid", "{{ order }}", true),
        ("pushes", "RepositoryPushed", "{{ event }}", false),
    ] {
        let settings =
            json!({ "repository": "*", "event_types": [event_type], "format": "template", "body_template": body });
        site.add_endpoint(name, &receiver.url("/"), settings).await;
        let report = ping(&site, name).await;
        let advice = report.caveat.or(report.hint).unwrap_or_default();
        assert_eq!(advice.contains("--latest"), is_advised, "{name}: {advice}");
    }
}

#[tokio::test]
async fn only_a_response_that_may_come_from_the_receiver_blames_the_secret() {
    let (site, receiver) = (TestApp::new().await, Receiver::accepting().await);
    let settings = json!({ "repository": "*", "event_types": ["OrderPaid"], "max_attempts": 1 });
    site.add_endpoint("shop", &receiver.url("/"), settings).await;
    let _worker = site.start_worker();

    for (code, body, blames_secret) in [
        (401, "Unauthorized", true),
        (403, "Request signatures didn't match!", true),
        (403, "", true),
        (403, "<!DOCTYPE html><p>Access is denied because of your browser's signature.</p>", false),
        (403, "error code: 1010", false),
        (403, r#"{"message":"Forbidden"}"#, false),
    ] {
        receiver.respond_to_all(MockResponse::Status { code, headers: Vec::new(), body: body.into() });
        let hint = ping(&site, "shop").await.hint.unwrap();

        let earlier = receiver.requests().len();
        site.execute(PUBLISH).await;
        let id = receiver.wait_for(earlier + 1).await[earlier].header("x-webhook-id").unwrap().to_owned();
        site.until(&format!("EXISTS (SELECT FROM outbox_dlq WHERE delivery_id = '{id}')")).await;
        let diagnosis =
            view(deliveries::explain(&site.app, id.parse().unwrap()).await.unwrap())["diagnosis"].to_string();

        for advice in [hint, diagnosis] {
            assert_eq!(advice.contains("secret"), blames_secret, "{code} {body}: {advice}");
            assert_eq!(advice.contains("raw body"), blames_secret, "{code} {body}: {advice}");
            assert_eq!(advice.contains("firewall"), code == 403, "{code} {body}: {advice}");
        }
    }
}
