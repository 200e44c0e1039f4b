//! A request is made from one stored row and from the endpoint's current settings, or it is not sent.

use std::time::Duration;

use surehook_testkit::receiver::{MockResponse, Receiver, Request};
use tokio_util::sync::CancellationToken;

use super::{add, failure};
use crate::world::World;

/// The guarantee allows a request to start with the old settings for this long.
const SETTINGS_APPLY_WITHIN: Duration = Duration::from_secs(2);
const SHARED_ID: &str = "0b0c8d5e-7a54-4c1e-9d3a-5f0e6a1b2c3d";

/// Publishes `{"n": NUMBER}` for each number, and waits until the endpoints have these deliveries.
async fn publish(world: &World, aggregate: &str, numbers: std::ops::RangeInclusive<i32>) {
    let sql =
        "SELECT outbox_publish('Happened', $1, jsonb_build_object('n', n)) FROM generate_series($2::int, $3) AS n";
    world.sql.execute(sql, &[&aggregate, numbers.start(), numbers.end()]).await.unwrap();
    let queued = format!(
        "SELECT count(*) FROM outbox_deliveries WHERE aggregate_id = '{aggregate}' AND seq = {}",
        numbers.end()
    );
    world.until("the deliveries", &queued).await;
}

/// A receiver that holds back its responses until the token is cancelled.
async fn held_receiver() -> (Receiver, CancellationToken) {
    let (receiver, release) = (Receiver::accepting().await, CancellationToken::new());
    receiver.respond_to_all(MockResponse::status(200).held_until(&release));
    (receiver, release)
}

/// Adds the endpoint `ci`, paused, and a backlog of five, so that its first claim reads all of them.
async fn add_with_backlog(world: &World, url: &str, more: &[&str]) {
    add(world, "ci", url, &[&["--event-type", "Happened", "--timeout", "2m"], more].concat());
    world.run(&["endpoint", "pause", "ci"]);
    publish(world, "ci", 1..=5).await;
}

fn paths(receiver: &Receiver) -> Vec<String> {
    receiver.requests().into_iter().map(|request| request.path).collect()
}

fn id_of(request: &Request) -> &str {
    request.header("x-webhook-id").unwrap()
}

#[tokio::test]
async fn a_pause_stops_a_busy_lane() {
    let world = World::new().await;
    let (receiver, release) = held_receiver().await;
    let _worker = world.worker();
    add_with_backlog(&world, &receiver.url("/"), &[]).await;
    world.run(&["endpoint", "resume", "ci"]);
    receiver.wait_for(1).await;

    world.run(&["endpoint", "pause", "ci"]);
    tokio::time::sleep(SETTINGS_APPLY_WITHIN).await;
    release.cancel();
    world.until("the release of the lane", "SELECT count(*) FROM outbox_lanes WHERE owner IS NULL").await;
    assert_eq!(receiver.requests().len(), 1);

    world.run(&["endpoint", "resume", "ci"]);
    world.drained().await;
    let bodies: Vec<String> = receiver.requests().iter().map(|request| request.text().into()).collect();
    assert_eq!(bodies, Vec::from_iter((1..=5).map(|n| format!(r#"{{"n": {n}}}"#))));
}

#[tokio::test]
async fn a_busy_lane_takes_the_host_and_the_path_of_a_new_url() {
    let world = World::new().await;
    let ((old, release), new) = (held_receiver().await, Receiver::accepting().await);
    let _worker = world.worker();
    add_with_backlog(&world, &old.url("/old?token=OLD&n={{ n }}"), &[]).await;
    world.run(&["endpoint", "resume", "ci"]);
    old.wait_for(1).await;

    world.run(&["endpoint", "set", "ci", "--url", &new.url("/new?token=NEW&n={{ n }}")]);
    tokio::time::sleep(SETTINGS_APPLY_WITHIN).await;
    release.cancel();
    world.drained().await;

    assert_eq!(paths(&old), ["/old?token=OLD&n=1"]);
    assert_eq!(paths(&new), Vec::from_iter((2..=5).map(|n| format!("/new?token=NEW&n={n}"))));
}

#[tokio::test]
async fn a_redelivery_goes_to_the_current_url_with_its_first_body() {
    let world = World::new().await;
    let (first, second) = (Receiver::accepting().await, Receiver::accepting().await);
    let _worker = world.worker();
    let cases = [
        ("host", "/old/{{ n }}", &second, "/new/{{ n }}", "/new/1"),
        ("token", "/{{ n }}?token=OLD", &first, "/{{ n }}?token=NEW", "/1?token=NEW"),
        ("to-fixed", "/old/{{ n }}", &second, "/fixed", "/fixed"),
        ("from-fixed", "/fixed", &second, "/new/{{ n }}", "/new/1"),
    ];

    for (name, old_path, receiver, new_path, expected) in cases {
        add(&world, name, &first.url(old_path), &["--event-type", "Happened", "--template", "[{{ n }}]"]);
        publish(&world, name, 1..=1).await;
        world.drained().await;
        let original = first.requests().pop().unwrap();

        world.run(&["endpoint", "set", name, "--url", &receiver.url(new_path), "--template", "[{{ n + 1 }}]"]);
        world.run(&["delivery", "redeliver", id_of(&original)]);
        world.drained().await;

        let again = receiver.requests().pop().unwrap();
        assert_eq!((again.path.as_str(), id_of(&again), again.text()), (expected, id_of(&original), "[1]"), "{name}");
    }
}

#[tokio::test]
async fn a_path_that_an_earlier_release_stored_is_sent_only_to_its_own_url() {
    let world = World::new().await;
    let (old, new) = (Receiver::accepting().await, Receiver::accepting().await);
    let _worker = world.worker();
    add_with_backlog(&world, &old.url("/old/{{ n }}"), &[]).await;
    world.sql.batch_execute("UPDATE outbox_bodies SET headers = headers - ':url_version'").await.unwrap();
    world.run(&["endpoint", "resume", "ci"]);
    world.drained().await;
    assert_eq!(paths(&old), ["/old/1", "/old/2", "/old/3", "/old/4", "/old/5"]);

    world.run(&["endpoint", "set", "ci", "--url", &new.url("/new/{{ n }}")]);
    world.run(&["delivery", "redeliver", id_of(&old.requests()[4])]);
    world.drained().await;
    assert_eq!(paths(&new), ["/new/5"]);
}

#[tokio::test]
async fn a_delivery_for_which_the_new_url_fails_is_a_dead_letter_until_that_is_corrected() {
    let world = World::new().await;
    let (old, new) = (Receiver::accepting().await, Receiver::accepting().await);
    let _worker = world.worker();
    add_with_backlog(&world, &old.url("/old/{{ n }}"), &[]).await;

    world.run(&["endpoint", "set", "ci", "--url", &new.url("/new/{{ n if n != 3 else absent }}")]);
    world.run(&["endpoint", "resume", "ci"]);
    world.drained().await;
    assert_eq!(paths(&new), ["/new/1", "/new/2", "/new/4", "/new/5"]);
    let error: String = world.sql.query_one("SELECT last_error FROM outbox_dlq", &[]).await.unwrap().get(0);
    assert!(error.contains("URL has changed") && error.contains("undefined value"), "{error}");

    world.run(&["endpoint", "set", "ci", "--url", &new.url("/new/{{ n }}")]);
    world.run(&["dlq", "replay", "--endpoint", "ci"]);
    assert_eq!(new.wait_for(5).await[4].path, "/new/3");
    assert_eq!(old.connections(), 0);
}

#[tokio::test]
async fn a_rendering_that_a_read_has_missed_is_sent_whole_or_not_at_all() {
    let world = World::new().await;
    let (receiver, release) = held_receiver().await;
    let _worker = world.worker();
    let template = ["--content-type", "text/plain", "--template", "{{ n if n != 3 else absent }}"];
    add_with_backlog(&world, &receiver.url("/{{ n }}"), &template).await;

    // The claim finds only the first rendering. The others are back before their turn.
    let hide = "UPDATE outbox_bodies SET format = 'hidden' WHERE body <> '1'";
    assert_eq!(world.sql.execute(hide, &[]).await.unwrap(), 4);
    world.run(&["endpoint", "resume", "ci"]);
    receiver.wait_for(1).await;
    world.sql.batch_execute("UPDATE outbox_bodies SET format = 'template'").await.unwrap();
    release.cancel();
    world.drained().await;

    assert_eq!(paths(&receiver), ["/1", "/2", "/4", "/5"]);
    for request in receiver.requests() {
        assert_eq!((request.header("content-type"), request.text()), (Some("text/plain"), &request.path[1..]));
    }
    assert_eq!(world.count("SELECT count(*) FROM outbox_dlq WHERE last_error LIKE '%the template failed%'").await, 1);
}

fn add_owned(world: &World, owner: &str, receiver: &Receiver) {
    let url = receiver.url(&format!("/{owner}"));
    world.run(&["endpoint", "add", owner, "--owner", owner, "--url", &url, "--allow-private"]);
}

/// Publishes an event with [`SHARED_ID`] for a customer, and waits for its fan-out.
async fn publish_with_shared_id(world: &World, customer: &str) {
    let payload = format!(r#"{{"customer": "{customer}"}}"#);
    let sql = format!("SELECT outbox_publish('Happened', '{customer}/order', '{payload}', event_id => '{SHARED_ID}')");
    world.sql.batch_execute(&sql).await.unwrap();
    world
        .until("the event", &format!("SELECT count(*) FROM outbox_deliveries WHERE aggregate_id = '{customer}/order'"))
        .await;
}

#[tokio::test]
async fn an_event_id_that_two_customers_share_selects_the_endpoints_own_event() {
    let world = World::new().await;
    let receiver = Receiver::accepting().await;
    let _worker = world.worker();
    add_owned(&world, "a", &receiver);
    add_owned(&world, "b", &receiver);
    world.endpoint("t", "t/*", &receiver.url("/old/{{ customer }}"), &["--event-type", "Happened"]);
    world.run(&["endpoint", "pause", "t"]);
    for customer in ["a", "t", "b"] {
        publish_with_shared_id(&world, customer).await;
    }
    receiver.wait_for(2).await;

    for choice in [&["--latest"][..], &["--event", SHARED_ID]] {
        world.run(&[&["endpoint", "test", "a"], choice].concat());
        let request = receiver.requests().pop().unwrap();
        assert_eq!((request.text(), request.header("x-aggregate-id")), (r#"{"customer": "a"}"#, Some("a/order")));
    }

    world.run(&["endpoint", "set", "t", "--url", &receiver.url("/new/{{ customer }}")]);
    world.run(&["endpoint", "resume", "t"]);
    assert_eq!(receiver.wait_for(5).await[4].path, "/new/t");
}

#[tokio::test]
async fn an_erased_event_is_not_sent_as_a_test() {
    let world = World::new().await;
    let receiver = Receiver::accepting().await;
    let _worker = world.worker();
    add_owned(&world, "a", &receiver);
    publish_with_shared_id(&world, "a").await;
    world.drained().await;
    world.endpoint("all", "*", &receiver.url("/all"), &["--event-type", "Happened"]);

    world.run(&["endpoint", "remove", "--owner", "a", "--purge"]);
    world.until("the erasure", "SELECT count(*) FROM outbox_events WHERE is_erased").await;

    let error = failure(&world, &["endpoint", "test", "all", "--event", SHARED_ID]);
    assert!(error.contains("was erased"), "{error}");
    assert_eq!(paths(&receiver), ["/a"]);
}
