//! A worker takes no work from a copy of its database, and waits at an address that may be a clone's.

use jiff::Timestamp;
use surehook_outbox::store::lanes::claim::{self, Quota, Range, Reading};
use surehook_outbox::{Outbox as Client, WorkerHandle};
use surehook_testkit::eventually;
use surehook_testkit::receiver::Receiver;
use uuid::Uuid;

use crate::common::{DEADLINE, Outbox};

/// What a restart of PostgreSQL does to the record.
const RESTART: &str = "UPDATE outbox_identity SET server_start = server_start - 1";

#[tokio::test]
async fn claims_and_reads_need_the_database_that_the_heartbeat_has_confirmed() {
    let outbox = Outbox::new().await;
    let endpoint_id = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.record_without_wake("a", b"1").await;
    let facts = "SELECT updated_at, pg_postmaster_start_time(), (SELECT lane_id FROM outbox_lanes) FROM endpoints";
    let facts = outbox.sql.query_one(facts, &[]).await.unwrap();
    let (version, own_server, lane_id) = (facts.get(0), facts.get(1), facts.get(2));
    let quotas = [Quota { endpoint_id, version, lanes: 1, after: Timestamp::UNIX_EPOCH }];
    let reading = Reading { deliveries_max: 1, not_before: Timestamp::UNIX_EPOCH, only_native: false };
    let ranges = [Range { lane_id, after_seq: 0, until_seq: 1, format: "native".into() }];
    let session = outbox.database.session().await.unwrap();

    for (story, home, server, is_confirmed) in [
        ("a loaded dump", "'{}'", own_server, false),
        ("another server", "outbox_location()", Timestamp::UNIX_EPOCH, false),
        ("the original", "outbox_location()", own_server, true),
    ] {
        outbox.sql.batch_execute(&format!("UPDATE outbox_identity SET home = {home}")).await.unwrap();
        let claimed = claim::claim_of(&session, Uuid::new_v4(), Some(server), &quotas, reading, false, 100).await;
        assert_eq!(claimed.unwrap().lanes.len(), usize::from(is_confirmed), "{story}");
        let read = claim::read_anywhere(&session, Some(server), &ranges, 100).await;
        assert_eq!(read.ok().map(|lanes| lanes[&lane_id].len()), is_confirmed.then_some(1), "{story}");
    }
}

impl Outbox {
    /// Starts a worker of the library. Each number of further slashes before the socket's directory is another address.
    async fn worker_at(&self, slashes: usize, trusts: bool) -> WorkerHandle {
        let url = self.test_database.url().replace("host=", &format!("host={}", "/".repeat(slashes)));
        let client = Client::builder(&url).trust_new_addresses(trusts).connect().await.unwrap();
        client.worker().without_retention().start().await.unwrap()
    }

    /// Enqueues one more event, and waits until a worker has delivered all.
    async fn deliver_one(&self) {
        self.record_without_wake("a", b"1").await;
        self.drained().await;
    }

    /// Leaves a database that was used at address 0, on a PostgreSQL that has restarted since.
    async fn used_before_a_restart() -> (Self, Receiver) {
        let outbox = Self::new().await;
        let receiver = Receiver::accepting().await;
        outbox.endpoint("ci", &receiver.url("/"), "").await;
        let first = outbox.worker_at(0, false).await;
        outbox.deliver_one().await;
        first.stop().await;
        outbox.sql.batch_execute(RESTART).await.unwrap();
        (outbox, receiver)
    }
}

#[tokio::test]
async fn a_worker_at_a_new_address_waits_for_a_confirmation() {
    let (outbox, receiver) = Outbox::used_before_a_restart().await;
    let worker = outbox.worker_at(1, false).await;
    outbox.sql.batch_execute("SELECT outbox_publish('T', 'a', '2')").await.unwrap();
    outbox.until("SELECT count(*) = 1 FROM outbox_lanes WHERE last_seq = 2 AND owner IS NULL").await;
    assert!(worker.problems().concat().contains("outbox_accept_copy()"), "{:?}", worker.problems());
    assert_eq!(receiver.requests().len(), 1);

    outbox.sql.batch_execute("SELECT outbox_accept_copy()").await.unwrap();
    receiver.wait_for(2).await;
    eventually(DEADLINE, async || worker.problems().is_empty().then_some(())).await;
    worker.stop().await;
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_identity WHERE restored").await, 1);

    // The new address has replaced the old one.
    outbox.sql.batch_execute(RESTART).await.unwrap();
    assert!(outbox.worker_at(0, false).await.problems().concat().contains("new address"));
    assert!(outbox.worker_at(1, false).await.problems().is_empty());
}

#[tokio::test]
async fn a_worker_at_a_known_address_vouches_for_the_others() {
    let (outbox, _receiver) = Outbox::used_before_a_restart().await;
    let waiting = outbox.worker_at(1, false).await;
    assert!(!waiting.problems().is_empty());

    let known = outbox.worker_at(0, false).await;
    eventually(DEADLINE, async || waiting.problems().is_empty().then_some(())).await;
    known.stop().await;
    outbox.deliver_one().await;
    waiting.stop().await;

    // In an original that is in use, a confirmation changes nothing.
    outbox.sql.batch_execute("SELECT outbox_accept_copy()").await.unwrap();
    let unchanged = "SELECT count(*) FROM outbox_identity WHERE cardinality(addresses) = 2 AND NOT restored";
    assert_eq!(outbox.count(unchanged).await, 1);
}

#[tokio::test]
async fn a_worker_that_trusts_new_addresses_needs_no_confirmation() {
    let (outbox, _receiver) = Outbox::used_before_a_restart().await;
    let worker = outbox.worker_at(1, true).await;
    outbox.deliver_one().await;
    worker.stop().await;
}
