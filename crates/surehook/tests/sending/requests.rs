//! Credentials in an endpoint's URL.

use surehook_testkit::receiver::{MockResponse, Receiver};

use super::{add, attempts, enqueue, failure};
use crate::world::World;

#[tokio::test]
async fn url_credentials_become_basic_auth_and_are_never_shown() {
    let world = World::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(401)).await;
    let address = receiver.address();
    let mut shown = add(&world, "ci", &format!(" http://user:p%40ssword@{address}/a@b "), &[]);
    shown += &world.run(&["endpoint", "set", "ci", "--max-attempts", "1"]);
    enqueue(&world, "ci", "{}").await;
    let _server = world.serve_alerting();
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
