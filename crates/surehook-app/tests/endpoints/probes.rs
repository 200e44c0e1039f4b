//! `endpoint test` fails where real events do, and the advice for a rejection fits the response.

use serde_json::{Value, json};
use surehook_app::deliveries;
use surehook_app::endpoints::probe::{self, TestReport, TestSubject};
use surehook_test_app::{TestApp, view};
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

type Mistake = fn(&str) -> String;

/// What a faulty receiver does to a body before it verifies the signature.
const MISTAKES: [(&str, Mistake); 6] = [
    ("removes the spaces", |body| body.replace("\": ", "\":").replace(", \"", ",\"").replace("{ ", "{")),
    ("adds spaces", |body| body.replace("\":\"", "\": \"").replace(",\"", ", \"")),
    ("sorts the keys", |body| serde_json::from_str::<Value>(body).unwrap().to_string()),
    ("indents it", |body| format!("{:#}", serde_json::from_str::<Value>(body).unwrap())),
    ("reads it as Latin-1", |body| body.bytes().map(char::from).collect()),
    ("escapes HTML", |body| body.replace('&', "\\u0026")),
];
const ENQUEUE: &str = r#"SELECT outbox_enqueue('OrderSent', 'order-17', '{"order":"17","shop":"Bar"}')"#;
const PUBLISH: &str = r#"SELECT outbox_publish('OrderPaid', 'order-17', '{"order": 17, "shop": "Café & Co"}')"#;

async fn ping(site: &TestApp, name: &str) -> TestReport {
    probe::send(&site.app, name, TestSubject::Ping, false).await.unwrap()
}

/// The mistakes that change none of these bodies, and so go unnoticed.
fn harmless_mistakes(requests: &[Request]) -> Vec<&'static str> {
    let is_harmless = |apply: Mistake| requests.iter().all(|request| apply(request.text()) == request.text());
    MISTAKES.into_iter().filter(|(_, apply)| is_harmless(*apply)).map(|(name, _)| name).collect()
}

#[tokio::test]
async fn a_mistake_breaks_the_signature_of_a_test_exactly_if_it_breaks_that_of_a_real_webhook() {
    let site = TestApp::new().await;
    site.create_repository("app").await;
    let mut endpoints = Vec::new();
    for (name, webhooks, mut settings) in [
        ("pushes", 1, json!({ "repository": "app" })),
        ("github", 1, json!({ "repository": "app", "format": "github" })),
        ("gitea", 1, json!({ "repository": "app", "format": "gitea" })),
        ("gitlab", 1, json!({ "repository": "app", "format": "gitlab" })),
        ("template", 1, json!({ "repository": "app", "format": "template", "body_template": "{{ event }}" })),
        ("published", 1, json!({ "event_types": ["OrderPaid"] })),
        ("enqueued", 1, json!({ "event_types": ["OrderSent"] })),
        ("compact", 2, json!({ "event_types": ["OrderSent", "push"] })),
        ("all", 3, json!({})),
    ] {
        let receiver = Receiver::accepting().await;
        settings.as_object_mut().unwrap().entry("repository").or_insert("*".into());
        site.add_endpoint(name, &receiver.url("/"), settings).await;
        endpoints.push((name, webhooks, receiver));
    }

    let _worker = site.start_worker();
    let work = site.checkout("app").await;
    work.commit("Café & Co", "text").await;
    site.push(&work, "HEAD:refs/heads/main").await;
    site.execute(PUBLISH).await;
    site.execute(ENQUEUE).await;

    for (name, webhooks, receiver) in endpoints {
        let real = receiver.wait_for(webhooks).await;
        ping(&site, name).await;
        assert_eq!(harmless_mistakes(&receiver.requests()[webhooks..]), harmless_mistakes(&real), "{name}");
    }
}

#[tokio::test]
async fn before_the_first_event_the_event_types_decide_the_encoding_of_a_test() {
    let site = TestApp::new().await;
    for (name, event_types, harmless) in [
        ("without-repositories", json!(null), &["adds spaces"][..]),
        ("default", json!(null), &["removes the spaces"]),
        ("alerts", json!(["surehook.alert"]), &["removes the spaces"]),
        ("application", json!(["Order*"]), &["adds spaces"]),
        ("both", json!(["push", "OrderPaid"]), &[]),
    ] {
        let receiver = Receiver::accepting().await;
        site.add_endpoint(name, &receiver.url("/"), json!({ "repository": "*", "event_types": event_types })).await;
        ping(&site, name).await;
        assert_eq!(harmless_mistakes(&receiver.requests()), harmless, "{name}");
        site.create_repository(name).await;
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

        assert!(hint.ends_with("try --latest."), "{code} {body}: {hint}");
        assert_eq!(diagnosis.contains("test_endpoint"), code != 403, "{code} {body}: {diagnosis}");
        for advice in [hint, diagnosis] {
            assert_eq!(advice.contains("secret"), blames_secret, "{code} {body}: {advice}");
            assert_eq!(advice.contains("raw body"), blames_secret, "{code} {body}: {advice}");
            assert_eq!(advice.contains("firewall"), code == 403, "{code} {body}: {advice}");
        }
    }
}
