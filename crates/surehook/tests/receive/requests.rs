//! The requests that the receiver accepts, deduplicates and rejects.

use surehook_receiver::store;
use surehook_webhook::envelope::{WEBHOOK_ID, WEBHOOK_SIGNATURE, WEBHOOK_TIMESTAMP, X_SIGNATURE, X_WEBHOOK_ID};
use uuid::Uuid;

use crate::receiver_world::{COMMIT, Request, World, body, push};

#[tokio::test]
async fn duplicate_id_gets_409_and_starts_no_build() {
    let world = World::new().await;
    let receiver = world.receiver("echo >>$HERE/runs").await;
    let id = Uuid::new_v4();
    let first = Request::signed(id, push().as_bytes()).send(receiver.address);
    assert_eq!(first.status, 202);
    for (body, same) in [(push(), true), (body(r#","n":2"#), false)] {
        let again = Request::signed(id, body.as_bytes()).send(receiver.address);
        assert_eq!((again.status, again.json["same_body"].as_bool()), (409, Some(same)));
        assert_eq!(again.json["build"], first.json["build"]);
    }
    world.ended(1).await;
    assert_eq!(store::list(&world.database, 10).await.unwrap().len(), 1);
    assert_eq!(world.text("runs"), "\n");
}

#[tokio::test]
async fn concurrent_duplicates_are_accepted_once() {
    let world = World::new().await;
    let receiver = world.receiver("true").await;
    for _ in 0..5 {
        let id = Uuid::new_v4();
        let statuses: Vec<u16> = std::thread::scope(|scope| {
            let send = || Request::signed(id, push().as_bytes()).send(receiver.address).status;
            let sending: Vec<_> = (0..16).map(|_| scope.spawn(send)).collect();
            sending.into_iter().map(|one| one.join().unwrap()).collect()
        });
        assert_eq!(statuses.iter().filter(|status| **status == 202).count(), 1, "{statuses:?}");
        assert_eq!(statuses.iter().filter(|status| **status == 409).count(), 15, "{statuses:?}");
    }
    assert_eq!(store::list(&world.database, 100).await.unwrap().len(), 5);
}

#[tokio::test]
async fn unusual_but_valid_deliveries_are_accepted() {
    let world = World::new().await;
    let receiver = world.receiver("true").await;
    for odd in [
        body(r#","message":"ship it 🚀 é""#),
        format!("{}\n", push()),
        format!("\u{feff}{}", push()),
        push().replace(',', ",\r\n"),
        body(&format!(r#","message":"{}""#, "x".repeat(2_200_000))),
        body(r#","pusher":{"name":"nul \u0000"},"repository":{"name":"\u0000"},"event_id":"\u0000""#),
    ] {
        for content_type in ["application/json", "application/json; charset=utf-8", "Application/JSON ;x=y"] {
            let request = Request::signed(Uuid::new_v4(), odd.as_bytes()).with("content-type", content_type);
            let response = request.with_path("/any/path?x=y").send(receiver.address);
            assert_eq!(response.status, 202, "{odd:.200}: {response:?}");
        }
    }
}

#[tokio::test]
async fn invalid_requests_are_rejected_and_not_stored() {
    let world = World::new().await;
    let receiver = world.receiver("true").await;
    let body = push();
    let good = || Request::signed(Uuid::new_v4(), body.as_bytes());
    let signature = good().header(X_SIGNATURE);
    let refused: Vec<(u16, Request)> = vec![
        (401, good().with_body(body.replace("main", "mein").as_bytes())),
        (401, good().with(X_SIGNATURE, &signature.to_uppercase())),
        (401, good().with(X_SIGNATURE, &format!("sha256={signature}"))),
        (401, good().with(X_SIGNATURE, "sha256=")),
        (401, good().with(X_SIGNATURE, "")),
        (401, good().with(X_SIGNATURE, &signature[1..])),
        (401, good().with(X_SIGNATURE, "\u{1f680}")),
        (401, good().without(X_SIGNATURE)),
        (401, good().without(X_WEBHOOK_ID)),
        (401, good().without(WEBHOOK_ID)),
        (401, good().without(WEBHOOK_TIMESTAMP)),
        (401, good().without(WEBHOOK_SIGNATURE)),
        (401, good().twice(X_SIGNATURE)),
        (401, good().twice(WEBHOOK_SIGNATURE)),
        (401, good().twice(X_WEBHOOK_ID)),
        (401, good().with(X_WEBHOOK_ID, "another")),
        (401, good().with(WEBHOOK_TIMESTAMP, "1000000000")),
        (401, Request::signed_at(Uuid::new_v4(), body.as_bytes(), 1_000_000_000)),
        (400, Request::signed(Uuid::new_v4(), b"")),
        (400, Request::signed(Uuid::new_v4(), b"\xff\xfe{}")),
        (400, Request::signed(Uuid::new_v4(), b"{}")),
        (400, Request::signed(Uuid::new_v4(), b"[1,2")),
        (400, Request::signed(Uuid::new_v4(), "[".repeat(50_000).as_bytes())),
        (400, Request::signed(Uuid::new_v4(), body.replace(COMMIT, "HEAD").as_bytes())),
        (415, good().with("content-type", "text/plain")),
        (415, good().without("content-type")),
        (405, good().with_method("GET")),
        (405, good().with_method("PUT")),
    ];
    for (status, request) in refused {
        let response = request.send(receiver.address);
        assert_eq!(response.status, status, "{request:?}: {response:?}");
        assert_eq!(response.json["status"], "refused");
        assert_eq!(response.header("allow").as_deref(), (status == 405).then_some("POST"));
    }
    for (event, reason) in [("pull_request", "remove pull_request from the endpoint"), ("push", "not a push payload")] {
        let response = Request::signed(Uuid::new_v4(), b"{}").adding("x-gitea-event", event).send(receiver.address);
        assert!(response.status == 400 && response.json.to_string().contains(reason), "{response:?}");
    }
    assert!(store::list(&world.database, 10).await.unwrap().is_empty());
    assert_eq!(good().send(receiver.address).status, 202);
}

#[tokio::test]
async fn oversized_body_is_rejected_before_verification() {
    let world = World::new().await;
    let receiver = world.receiver_with("true", |settings| settings.body_bytes_max = 100_000).await;
    let fitting = body(&format!(r#","x":"{}""#, "x".repeat(99_000)));
    let padding = 100_000 - fitting.len();
    let fitting = fitting.replacen('x', &"x".repeat(padding + 1), 1);
    assert_eq!(fitting.len(), 100_000);
    let over = format!("{fitting} ");
    for chunked in [false, true] {
        let send = |body: &str| {
            let request = Request::signed(Uuid::new_v4(), body.as_bytes()).with(X_SIGNATURE, "wrong");
            Request { chunked, ..request }.send(receiver.address).status
        };
        assert_eq!(send(&fitting), 401);
        assert_eq!(send(&over), 413);
        assert_eq!(send(&"x".repeat(10_000_000)), 413);
    }
}

#[tokio::test]
async fn deliveries_without_a_timestamp_need_accept_untimed() {
    let world = World::new().await;
    let untimed = || {
        let request = Request::signed(Uuid::new_v4(), push().as_bytes());
        request.without(WEBHOOK_ID).without(WEBHOOK_TIMESTAMP).without(WEBHOOK_SIGNATURE)
    };
    let strict = world.receiver("true").await;
    assert_eq!(untimed().send(strict.address).status, 401);
    strict.stop().await;
    let lenient = world.receiver_with("true", |settings| settings.accept_untimed = true).await;
    assert_eq!(untimed().send(lenient.address).status, 202);
}
