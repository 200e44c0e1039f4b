//! Endpoint options that change the request or the meaning of its response.

use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_webhook::Secret;
use surehook_webhook::signature::x_signature;

use super::{FAST_RETRIES, add, attempts, enqueue, failure, outcomes};
use crate::world::{SECRET, World};

#[tokio::test]
async fn url_credentials_become_basic_auth_and_are_never_shown() {
    let world = World::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(401)).await;
    let address = receiver.address();
    let mut shown = add(&world, "ci", &format!(" http://user:p%40ssword@{address}/a@b "), &[]);
    shown += &world.run(&["endpoint", "set", "ci", "--max-attempts", "1"]);
    enqueue(&world, "ci", "{}").await;
    let _server = world.serve();
    let id = &attempts(&world, "ci", "delivery_id", 1).await[0];
    let request = &receiver.requests()[0];
    assert_eq!((&*request.path, request.header("authorization")), ("/a@b", Some("Basic dXNlcjpwQHNzd29yZA==")));
    world.until("the alert", "SELECT count(*) FROM alerts WHERE kind = 'dead_letters'").await;
    for command in [&["endpoint", "list"][..], &["dlq", "show", id], &["delivery", "explain", id], &["alert", "list"]] {
        let output = world.command(&world.database_url, &[command, &["--json"]].concat()).output().unwrap();
        assert!(!output.stdout.is_empty(), "{command:?}");
        shown += &String::from_utf8_lossy(&output.stdout);
    }
    for invalid in ["ftp://user:password", "user:password", "http://user:pa/ssword", "http://user:pa#ssword"] {
        shown += &failure(&world, &["endpoint", "set", "ci", "--url", &format!("{invalid}@{address}/")]);
    }
    shown += &world.log();
    assert!(!shown.contains("ssword") && !shown.contains("dXNlcjpw"), "{shown}");

    for (credentials, expected) in [("token@", Some("Basic dG9rZW46")), ("", None)] {
        world.run(&["endpoint", "set", "ci", "--url", &format!("http://{credentials}{address}/")]);
        enqueue(&world, "ci", "{}").await;
        world.drained().await;
        assert_eq!(receiver.requests().last().unwrap().header("authorization"), expected);
    }
}

#[tokio::test]
async fn accepted_statuses_count_as_delivered() {
    let world = World::new().await;
    let receiver =
        Receiver::with_responses([301, 404, 410, 301].map(MockResponse::status), MockResponse::status(200)).await;
    add(&world, "ci", &receiver.url("/"), &[&["--accept-status", "3xx,410"], FAST_RETRIES].concat());
    enqueue(&world, "ci", "1").await;
    enqueue(&world, "ci", "2").await;
    let _server = world.serve();
    assert_eq!(outcomes(&world, "ci").await, ["success", "strike", "success"]);
    for invalid in ["100", "600", "399-300", "moved"] {
        assert!(failure(&world, &["endpoint", "set", "ci", "--accept-status", invalid]).contains("200 to 599"));
    }
    world.run(&["endpoint", "set", "ci", "--accept-status", "none"]);
    enqueue(&world, "ci", "3").await;
    assert_eq!(outcomes(&world, "ci").await[3..], ["strike", "success"]);
}

#[tokio::test]
async fn a_native_endpoint_can_have_a_signature_prefix_and_forge_headers() {
    let world = World::new().await;
    let receiver = Receiver::accepting().await;
    add(&world, "ci", &receiver.url("/"), &["--signature-prefix", "sha256=", "--header", "X-GitHub-Event: push"]);
    assert!(failure(&world, &["endpoint", "set", "ci", "--signature-prefix", "sha1="]).contains("sha256="));
    enqueue(&world, "ci", "{}").await;
    let _server = world.serve();
    let request = &receiver.wait_for(1).await[0];
    let digest = x_signature(&Secret::parse(SECRET).unwrap(), b"{}");
    assert_eq!(request.header("x-signature").unwrap(), format!("sha256={digest}"));
    assert_eq!(request.header("x-github-event"), Some("push"));
}
