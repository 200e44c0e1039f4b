//! How stored renderings are sent: forge headers, pseudo-headers, and inspection of a request.

use surehook_outbox::http::Sender;
use surehook_outbox::store::lanes::claim::{self, Range};
use surehook_outbox::{NewEvent, Rendering, enqueue_many};
use surehook_testkit::receiver::{MockResponse, Receiver, Request};
use surehook_webhook::envelope::check_custom_header_for;

use crate::common::Outbox;

/// Test case 2 of RFC 2202 and RFC 4231, whose key is "Jefe".
const BODY: &[u8] = b"what do ya want for nothing?";
const SHA1: &str = "sha1=effcdf6ae5eb2fa2d27416d5f184df9c259a7c79";
const SHA256: &str = "sha256=5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";

async fn enqueued(format: &str, headers: &str) -> (Outbox, Receiver) {
    let (outbox, receiver) = (Outbox::new().await, Receiver::accepting().await);
    outbox.endpoint("ci", &receiver.url("/hook?a=b"), &format!("format = '{format}', secret = 'Jefe'")).await;
    let mut session = outbox.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    let event = NewEvent { event_type: "Happened", aggregate_id: "a", payload: b"{}", ..NewEvent::default() };
    let rendering = Rendering { event: 0, format, webhook_name: "push", headers, body: BODY };
    enqueue_many(&transaction, &[event], Some(&[format]), &[rendering]).await.unwrap();
    transaction.commit().await.unwrap();
    (outbox, receiver)
}

async fn delivered(format: &str, headers: &str) -> (Outbox, Vec<Request>) {
    let (outbox, receiver) = enqueued(format, headers).await;
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    (outbox, receiver.requests())
}

#[tokio::test]
async fn each_forge_format_sends_and_reserves_its_own_headers() {
    let bare = &SHA256["sha256=".len()..];
    for (format, id_header, expected, absent) in [
        (
            "github",
            "x-github-delivery",
            &[("x-hub-signature", SHA1), ("x-hub-signature-256", SHA256)][..],
            "x-gitlab-token",
        ),
        (
            "gitea",
            "x-gitea-delivery",
            &[("x-gitea-signature", bare), ("x-gogs-signature", bare), ("x-hub-signature-256", SHA256)],
            "idempotency-key",
        ),
        ("gitlab", "idempotency-key", &[("x-gitlab-token", "Jefe")], "x-hub-signature"),
    ] {
        let request = &delivered(format, "{}").await.1[0];
        let common = [(id_header, request.header("x-webhook-id").unwrap()), ("content-type", "application/json")];
        for (name, value) in expected.iter().chain(&common) {
            assert_eq!(request.header(name), Some(*value), "{format}: {name}");
            assert!(check_custom_header_for(format, &name.to_uppercase(), "x").is_err(), "{format}: {name}");
        }
        assert_eq!((request.header(absent), check_custom_header_for(format, absent, "x")), (None, Ok(())));
        assert_eq!(request.header("user-agent").unwrap().starts_with("GitHub-Hookshot/"), format == "github");
    }
}

#[tokio::test]
async fn a_rendering_sets_the_path_and_content_type_but_not_the_host() {
    let other = Receiver::accepting().await;
    for path in ["/build?branch=a%2Fb".to_owned(), format!("//{}/", other.address())] {
        let (_, requests) = delivered("custom", &format!(r#"{{":path":"{path}","Content-Type":"text/plain"}}"#)).await;
        assert_eq!((&requests[0].path, requests[0].header("content-type")), (&path, Some("text/plain")));
    }
    let (outbox, requests) = delivered("custom", &format!(r#"{{":path":"{}"}}"#, other.url("/"))).await;
    assert_eq!((requests.len(), other.connections()), (0, 0));
    assert_eq!(outbox.states().await, [("failed".to_owned(), 1)]);
}

#[tokio::test]
async fn a_failed_rendering_is_a_dead_letter_without_a_request() {
    let (outbox, requests) = delivered("custom", r#"{":error":"undefined value"}"#).await;
    let letter = outbox.sql.query_one("SELECT last_error, attempts FROM outbox_dlq", &[]).await.unwrap();
    assert_eq!((letter.get(0), letter.get(1), requests.len()), ("undefined value", 0, 0));
}

#[tokio::test]
async fn a_worker_without_a_renderer_leaves_the_path_of_another_url_waiting() {
    let (outbox, receiver) = enqueued("template", r#"{":path":"/old",":url_version":1}"#).await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_lanes WHERE last_error LIKE 'its URL has changed%'").await;
    worker.stop().await;
    assert_eq!((outbox.states().await, receiver.connections()), (vec![("pending".to_owned(), 1)], 0));
}

#[tokio::test]
async fn a_dead_letter_that_copies_its_body_copies_its_headers_too() {
    let (outbox, receiver) = enqueued("github", r#"{"X-GitHub-Event":"push"}"#).await;
    // The claim misses the rendering, and the third crash ends the delivery without a further read.
    let hide = "UPDATE outbox_bodies SET format = 'hidden'; UPDATE outbox_lanes SET crashes = 3;
                CREATE FUNCTION restore() RETURNS trigger LANGUAGE plpgsql
                    AS $$ BEGIN UPDATE outbox_bodies SET format = 'github'; RETURN NULL; END $$;
                CREATE TRIGGER restore AFTER UPDATE ON outbox_lanes FOR EACH ROW EXECUTE FUNCTION restore()";
    outbox.sql.batch_execute(hide).await.unwrap();
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;

    let letter = outbox.sql.query_one("SELECT headers ->> 'X-GitHub-Event', body FROM outbox_dlq", &[]).await.unwrap();
    assert_eq!((letter.get(0), letter.get(1), receiver.connections()), (Some("push"), BODY, 0));
}

#[tokio::test]
async fn inspection_returns_both_sides_without_secrets() {
    let (outbox, receiver) = enqueued("gitlab", "{}").await;
    receiver.respond_to_all(MockResponse::with_header(301, "X-Reason", "other branch"));
    let options = "UPDATE endpoints SET accept_statuses = '{301}', url_credentials = 'u:p', state = 'paused'";
    outbox.sql.execute(options, &[]).await.unwrap();
    let lane = outbox.sql.query_one("SELECT lane_id, endpoint_id FROM outbox_lanes", &[]).await.unwrap();
    let session = outbox.database.session().await.unwrap();
    let target = claim::target_of(&session, lane.get(1)).await.unwrap().unwrap();
    let range = Range { lane_id: lane.get(0), after_seq: 0, until_seq: 1, format: "gitlab".into() };
    let deliveries =
        claim::read_anywhere(&session, None, &[range], i64::MAX).await.unwrap().into_values().next().unwrap();

    let exchange = Sender::new().inspect(&target, &deliveries[0], BODY.into(), 1).await;
    assert!(exchange.accepted && exchange.response_headers.contains(&("x-reason".into(), "other branch".into())));
    let (shown, received) = (exchange.request.unwrap(), &receiver.requests()[0]);
    assert_eq!((shown.url, shown.headers.len()), (receiver.url("/hook?a=b"), received.headers.len()));
    for (name, value) in &shown.headers {
        let is_secret = ["authorization", "x-gitlab-token"].contains(&name.as_str());
        assert_eq!(value, if is_secret { "[redacted]" } else { received.header(name).unwrap() });
    }
}
