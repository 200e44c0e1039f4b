//! `delivery redeliver`, for each state that a delivery can be in.

use surehook_testkit::receiver::{MockResponse, Receiver};

use crate::world::{Running, World};

struct Fixture {
    _server: Running,
    world: World,
    receiver: Receiver,
}

impl Fixture {
    async fn new(options: &[&str]) -> Self {
        let (world, receiver) = (World::new().await, Receiver::accepting().await);
        world.endpoint("ci", "*", &receiver.url("/"), &[&["--max-attempts", "1"], options].concat());
        Self { _server: world.serve(), world, receiver }
    }

    /// Records a push event and returns the id of its delivery.
    async fn enqueue(&self, branch: &str) -> String {
        let payload = format!(r#"{{"ref":"refs/heads/{branch}"}}"#);
        let sql = "SELECT outbox_enqueue('RepositoryPushed', 'app', $1::bytea)";
        self.world.sql.execute(sql, &[&payload.as_bytes()]).await.unwrap();
        self.world.json(&["delivery", "list"])[0]["delivery_id"].as_str().unwrap().to_owned()
    }

    async fn deliver(&self, branch: &str) -> String {
        let id = self.enqueue(branch).await;
        self.world.drained().await;
        id
    }

    /// Redelivers, waits for the result and returns the final status.
    async fn redeliver(&self, arguments: &[&str]) -> serde_json::Value {
        let queued = self.world.json(&[&["delivery", "redeliver"], arguments].concat());
        self.world.drained().await;
        self.world.json(&["delivery", "show", queued["delivery_id"].as_str().unwrap()])["status"].take()
    }

    fn assert_refused(&self, id: &str, reason: &str) {
        let output = self.world.command(&self.world.database_url, &["delivery", "redeliver", id]).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && stderr.contains(reason), "{stderr}");
    }

    fn received_ids(&self) -> Vec<String> {
        self.receiver.requests().iter().map(|request| request.header("x-webhook-id").unwrap().to_owned()).collect()
    }
}

#[tokio::test]
async fn a_published_delivery_is_sent_again_with_the_same_body() {
    for options in [&[][..], &["--unordered"]] {
        let fixture = Fixture::new(options).await;
        let id = fixture.deliver("main").await;
        assert_eq!(fixture.redeliver(&[&id]).await, "published");
        assert_eq!(fixture.redeliver(&[&id, "--new-id"]).await, "published");
        assert_eq!(fixture.received_ids().iter().map(|sent| *sent == id).collect::<Vec<_>>(), [true, true, false]);
        assert!(fixture.receiver.requests().iter().all(|request| request.text() == r#"{"ref":"refs/heads/main"}"#));
        assert_eq!(fixture.world.json(&["delivery", "show", &id])["attempts"], 2);
        assert_eq!(fixture.world.count("SELECT count(*) FROM outbox_dlq").await, 0);
    }
}

#[tokio::test]
async fn a_rejected_redelivery_becomes_a_dead_letter_that_can_be_redelivered() {
    let fixture = Fixture::new(&[]).await;
    let id = fixture.deliver("main").await;
    fixture.receiver.respond_to_all(MockResponse::status(400));
    assert_eq!(fixture.redeliver(&[&id]).await, "failed");
    fixture.receiver.respond_to_all(MockResponse::status(200));
    for _ in 0..2 {
        assert_eq!(fixture.redeliver(&[&id]).await, "published");
        assert_eq!(fixture.world.count("SELECT count(*) FROM outbox_dlq WHERE state = 'delivered'").await, 1);
    }
    assert_eq!(fixture.received_ids(), [id.as_str(); 4]);
    fixture.assert_refused(&id, &fixture.deliver("main").await);
}

#[tokio::test]
async fn an_older_push_of_the_same_ref_needs_anyway() {
    let fixture = Fixture::new(&[]).await;
    let old = fixture.deliver("main").await;
    fixture.deliver("topic").await;
    assert_eq!(fixture.redeliver(&[&old]).await, "published");
    let new = fixture.deliver("main").await;
    fixture.assert_refused(&old, &new);
    assert_eq!(fixture.redeliver(&[&old, "--anyway"]).await, "published");
    assert_eq!(fixture.redeliver(&[&new]).await, "published");
    assert_eq!(fixture.received_ids()[3..], [new.clone(), old, new]);
}

#[tokio::test]
async fn concurrent_redeliveries_queue_one_copy_that_survives_a_table_rewrite() {
    let fixture = Fixture::new(&[]).await;
    let world = &fixture.world;
    world.run(&["endpoint", "pause", "ci"]);
    // The dead row makes VACUUM FULL move the next event.
    world.sql.batch_execute("BEGIN; SELECT outbox_enqueue('Unused', 'app', 'x'::bytea); ROLLBACK").await.unwrap();
    let id = fixture.enqueue("main").await;
    fixture.assert_refused(&id, "still pending");
    world.run(&["delivery", "skip", &id]);
    let succeeded = std::thread::scope(|scope| {
        let threads = [(); 4].map(|()| {
            let mut command = world.command(&world.database_url, &["delivery", "redeliver", &id]);
            scope.spawn(move || command.output().unwrap().status.success())
        });
        threads.map(|thread| usize::from(thread.join().unwrap()))
    });
    assert_eq!(succeeded.iter().sum::<usize>(), 1);
    world.sql.batch_execute("VACUUM FULL outbox_events").await.unwrap();
    world.run(&["endpoint", "resume", "ci"]);
    world.drained().await;
    assert_eq!(fixture.received_ids(), [id]);
}

#[tokio::test]
async fn unknown_ids_expired_events_and_removed_endpoints_are_refused() {
    let fixture = Fixture::new(&[]).await;
    let id = fixture.deliver("main").await;
    fixture.assert_refused(&uuid::Uuid::nil().to_string(), "no delivery");
    fixture.world.sql.batch_execute("DELETE FROM outbox_events").await.unwrap();
    fixture.assert_refused(&id, "no longer stored");
    fixture.world.run(&["endpoint", "remove", "ci"]);
    fixture.assert_refused(&id, "was removed");
    assert_eq!(fixture.world.count("SELECT count(*) FROM outbox_deliveries").await, 1);
}
