//! Claims, takeover from crashed workers, and graceful stops.

use std::collections::HashSet;
use std::time::Duration;

use surehook_outbox::model::retry::{AttemptOutcome, Head};
use surehook_outbox::store::lanes::claim::{self, ClaimedLane, Quota, Reading};
use surehook_outbox::store::lanes::record::{Attempt, Batch, Ends, LaneState, Release, record};
use surehook_outbox::store::lanes::workers;
use surehook_outbox::{NewEvent, Rendering, Session, WorkerSettings, enqueue_many};
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

use crate::common::{DEADLINE, Outbox, is_pooled, settings};

impl Outbox {
    async fn fill(&self, lanes: i32) {
        let sql =
            "SELECT outbox_enqueue_many(array_agg('Happened'::text), array_agg('key-' || i), array_agg('{}'::bytea))
                     FROM generate_series(1, $1::integer) AS i";
        self.sql.execute(sql, &[&lanes]).await.unwrap();
    }
}

impl Outbox {
    /// A claim of so many lanes, of whatever is due.
    async fn quota(&self, endpoint_id: Uuid, lanes: usize) -> Quota {
        let sql = "SELECT updated_at FROM endpoints WHERE endpoint_id = $1";
        let version = self.sql.query_one(sql, &[&endpoint_id]).await.unwrap().get(0);
        Quota { endpoint_id, version, lanes, after: jiff::Timestamp::UNIX_EPOCH }
    }
}

/// What a worker says when everything of the lane up to `done_seq` has arrived.
fn result_batch(lane: &ClaimedLane, epoch: i64, done_seq: i64, release: Option<Release>) -> Batch {
    let state = LaneState {
        lane_id: lane.lane_id,
        epoch,
        done_seq,
        head: Head::default(),
        first_tried_at: None,
        last_error: None,
        wait_reason: None,
        release,
        lease: Duration::ZERO,
    };
    Batch { lanes: vec![state], ..Batch::default() }
}

const READING: Reading = Reading { deliveries_max: 20, not_before: jiff::Timestamp::UNIX_EPOCH, only_native: false };

#[tokio::test]
async fn a_claim_takes_exactly_its_quota_under_a_forced_plan() {
    let outbox = Outbox::new().await;
    let endpoint = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.fill(1000).await;
    let session = outbox.database.session().await.unwrap();
    for off in ["hashjoin", "mergejoin", "hashagg", "sort", "bitmapscan", "material"] {
        session.batch_execute(&format!("SET enable_{off} = off")).await.unwrap();
    }
    let mut seen = HashSet::new();
    for _ in 0..20 {
        let claimed =
            claim::claim(&session, Uuid::new_v4(), &[outbox.quota(endpoint, 10).await], READING).await.unwrap().lanes;
        assert_eq!(claimed.len(), 10);
        assert!(claimed.iter().all(|lane| seen.insert(lane.lane_id)), "no lane is claimed twice");
    }
}

#[tokio::test]
async fn eight_claimers_never_take_the_same_lane() {
    let outbox = Outbox::new().await;
    let endpoint = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.fill(300).await;
    let claimers = (0..8).map(|_| async {
        let (worker, session) = (Uuid::new_v4(), outbox.database.session().await.unwrap());
        let mut lanes = Vec::new();
        loop {
            let claimed =
                claim::claim(&session, worker, &[outbox.quota(endpoint, 7).await], READING).await.unwrap().lanes;
            if claimed.is_empty() {
                return lanes;
            }
            assert!(claimed.len() <= 7);
            lanes.extend(claimed.iter().map(|lane| lane.lane_id));
        }
    });
    let all: Vec<i64> = futures_util::future::join_all(claimers).await.concat();
    assert_eq!((all.len(), all.iter().collect::<HashSet<_>>().len()), (300, 300));
}

#[tokio::test]
async fn hot_statements_use_their_indexes() {
    let outbox = Outbox::new().await;
    let endpoint = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.fill(5000).await;
    outbox.sql.batch_execute("VACUUM ANALYZE outbox_lanes, outbox_deliveries, outbox_events, endpoints").await.unwrap();
    let week: String =
        outbox.sql.query_one("SELECT to_char(now() AT TIME ZONE 'UTC', 'IYYY\"w\"IW')", &[]).await.unwrap().get(0);
    let plans = [
        format!("SELECT lane_id FROM outbox_lanes WHERE endpoint_id = '{endpoint}' AND ready_at <= statement_timestamp() ORDER BY ready_at LIMIT 8 FOR UPDATE SKIP LOCKED"),
        "SELECT * FROM outbox_deliveries WHERE lane_id = 77 AND seq > 0 AND seq <= 20 AND created_at >= now() - interval '1 day'".to_owned(),
        "SELECT * FROM outbox_deliveries WHERE delivery_id = '00000000-0000-0000-0000-000000000001'".to_owned(),
        format!("SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = '{endpoint}' AND ordering_key = 'key-9'"),
        "SELECT endpoint_id FROM outbox_lanes WHERE ready_at IS NOT NULL ORDER BY endpoint_id LIMIT 1".to_owned(),
    ];
    for sql in plans {
        let rows = outbox.sql.query(&format!("EXPLAIN {sql}"), &[]).await.unwrap();
        let plan: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        // The other weeks are empty, where a scan is right.
        let filled = [" on outbox_lane".to_owned(), format!(" on outbox_deliveries_{week} ")];
        let scanned = plan
            .iter()
            .any(|line| line.contains("Seq Scan") && filled.iter().any(|table| format!("{line} ").contains(table)));
        assert!(!scanned, "{sql}\n{}", plan.join("\n"));
    }
}

/// Commits `change` after the claim has taken its snapshot, and before it locks a lane.
async fn claim_during<T>(outbox: &Outbox, change: &str, claim: impl AsyncFnOnce(&Session) -> T) -> T {
    // Whoever reads the endpoints waits here.
    outbox
        .sql
        .batch_execute(
            "SELECT pg_advisory_lock(1);
             CREATE FUNCTION wait_here() RETURNS boolean LANGUAGE sql AS 'SELECT pg_advisory_xact_lock_shared(1); SELECT true';
             ALTER TABLE endpoints RENAME TO all_endpoints;
             CREATE VIEW endpoints AS SELECT * FROM all_endpoints WHERE wait_here()",
        )
        .await
        .unwrap();
    let session = outbox.database.session().await.unwrap();
    // Like a worker's connection.
    session.batch_execute("SET plan_cache_mode = force_generic_plan").await.unwrap();
    let change = async {
        outbox
            .until(
                "SELECT count(*) = 1 FROM pg_locks AS l JOIN pg_database AS d ON d.oid = l.database AND d.datname = current_database()
                  WHERE l.locktype = 'advisory' AND NOT l.granted",
            )
            .await;
        // One after the other: a lane whose change is not committed would be passed over as locked.
        for sql in [change, "SELECT pg_advisory_unlock(1)"] {
            outbox.sql.batch_execute(sql).await.unwrap();
        }
    };
    tokio::join!(claim(&session), change).0
}

#[tokio::test]
async fn lane_changed_during_a_claim_is_taken_by_the_next_claim() {
    let outbox = Outbox::new().await;
    let endpoint = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.fill(1).await;
    let quota = outbox.quota(endpoint, 1).await;

    let claim = async |session: &Session| claim::claim(session, Uuid::new_v4(), &[quota], READING).await.unwrap();

    let claimed = claim_during(&outbox, "UPDATE outbox_lanes SET updated_at = now()", claim).await;
    assert_eq!((claimed.lanes.len(), claimed.some_changed), (0, true));

    let claimed = claim(&outbox.database.session().await.unwrap()).await;
    assert_eq!((claimed.lanes.len(), claimed.some_changed), (1, false));
}

/// Only PostgreSQL 18 can fail this test; see claim_deliveries.sql. It runs the bare statement, because `claim::claim`
/// would load a rendering that the statement has missed.
#[tokio::test]
async fn lane_changed_during_a_claim_hides_no_rendering_of_another_lane() {
    const HEADERS: &str = r#"{"X-GitHub-Event": "push"}"#;
    let outbox = Outbox::new().await;
    let endpoint = outbox.endpoint("ci", "http://127.0.0.1:9/", "format = 'github'").await;
    // This bound excludes last week's partitions.
    let not_before: jiff::Timestamp = outbox.sql.query_one("SELECT now()", &[]).await.unwrap().get(0);

    let events = ["changed", "unchanged"].map(|aggregate_id| NewEvent {
        event_type: "Happened",
        aggregate_id,
        payload: b"{}",
        ..NewEvent::default()
    });
    let renderings =
        [0, 1].map(|event| Rendering { event, format: "github", webhook_name: "push", headers: HEADERS, body: b"[]" });
    let mut session = outbox.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    enqueue_many(&transaction, &events, Some(&["github"]), &renderings).await.unwrap();
    transaction.commit().await.unwrap();

    let change = "UPDATE outbox_lanes SET updated_at = now() WHERE ordering_key = 'changed'";
    let quota = outbox.quota(endpoint, 2).await;
    let claim = async |session: &Session| {
        let (worker, limit) = (Uuid::new_v4(), 1000_i64);
        let server: Option<jiff::Timestamp> = None;
        let (endpoints, lanes, after, versions) = (vec![endpoint], vec![2_i64], vec![quota.after], vec![quota.version]);
        session
            .query_one(
                &claim::CLAIM.to_string(),
                &[&worker, &endpoints, &lanes, &after, &versions, &limit, &limit, &not_before, &false, &limit, &server],
            )
            .await
            .unwrap()
    };
    let row = claim_during(&outbox, change, claim).await;
    assert_eq!(row.get::<_, i64>("chosen"), 2);
    assert_eq!((row.get("headers"), row.get("body")), (HEADERS, Some(&b"[]"[..])));
}

/// Somebody changes the lane all the time: what is said of it is written whole, or not at all.
#[tokio::test]
async fn lane_changed_during_recording_gets_each_attempt_once() {
    const DELIVERIES: i64 = 60;
    let outbox = Outbox::new().await;
    let endpoint = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    for _ in 0..DELIVERIES {
        outbox.record_without_wake("a", b"{}").await;
    }
    let (worker, mut session) = (Uuid::new_v4(), outbox.database.session().await.unwrap());
    let lane =
        claim::claim(&session, worker, &[outbox.quota(endpoint, 1).await], READING).await.unwrap().lanes.remove(0);
    let change = async {
        loop {
            outbox.sql.batch_execute("UPDATE outbox_lanes SET updated_at = clock_timestamp()").await.unwrap();
        }
    };
    let report = async {
        for seq in 1..=DELIVERIES {
            let attempt = Attempt {
                lane_id: lane.lane_id,
                seq,
                attempt: 1,
                delivery_id: Uuid::new_v4(),
                outcome: AttemptOutcome::Success,
                ends: Some(Ends::Published),
                status_code: Some(204),
                error: None,
                cause: None,
                cause_code: None,
                response_headers: None,
                response_body: None,
                started_at: jiff::Timestamp::now(),
                duration: Duration::ZERO,
            };
            let batch = Batch { attempts: vec![attempt], ..result_batch(&lane, lane.epoch, seq, None) };
            surehook_testkit::eventually(DEADLINE, async || {
                let recorded = record(&mut session, worker, &batch).await.unwrap();
                assert!(recorded.lost.is_empty() && recorded.ended.is_empty(), "{recorded:?}");
                (recorded.done.len() == 1).then_some(())
            })
            .await;
        }
    };
    tokio::select! {
        () = change => {}
        () = report => {}
    }
    let sql = "SELECT count(*) = 60 AND count(DISTINCT seq) = 60 FROM outbox_attempts";
    outbox.until(sql).await;
    assert_eq!(outbox.pending().await, 0);
}

#[tokio::test]
async fn result_under_a_stale_claim_is_discarded() {
    let outbox = Outbox::new().await;
    let endpoint = outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.fill(1).await;
    let mut session = outbox.database.session().await.unwrap();
    let worker = Uuid::new_v4();
    let lane =
        claim::claim(&session, worker, &[outbox.quota(endpoint, 1).await], READING).await.unwrap().lanes.remove(0);
    let report = |epoch| result_batch(&lane, epoch, 1, Some(Release::Now));
    for (who, epoch) in [(worker, lane.epoch - 1), (worker, lane.epoch + 1), (Uuid::new_v4(), lane.epoch)] {
        let recorded = record(&mut session, who, &report(epoch)).await.unwrap();
        assert_eq!((recorded.done.len(), recorded.lost.len()), (0, 1));
    }
    assert_eq!(outbox.pending().await, 1);
    let done = record(&mut session, worker, &report(lane.epoch)).await.unwrap().done;
    assert_eq!(done.iter().map(|written| written.lane_id).collect::<Vec<_>>(), [lane.lane_id]);
    let again = record(&mut session, worker, &report(lane.epoch)).await.unwrap();
    assert_eq!(
        (again.done.len(), again.ended, again.lost),
        (0, vec![lane.lane_id], vec![]),
        "saying it twice changes nothing"
    );
    assert_eq!(outbox.pending().await, 0);
}

#[tokio::test]
async fn lanes_of_a_crashed_worker_are_taken_over() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let endpoint = outbox.endpoint("ci", &receiver.url("/"), "timeout_ms = 120000").await;
    outbox.fill(20).await;
    let dead = Uuid::new_v4();
    let session = outbox.database.session().await.unwrap();
    workers::beat(&session, dead, "one that vanishes", None).await.unwrap();
    assert_eq!(
        claim::claim(&session, dead, &[outbox.quota(endpoint, 20).await], READING).await.unwrap().lanes.len(),
        20
    );
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(receiver.requests().len(), 20);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_workers").await, 0);
}

#[tokio::test]
async fn three_worker_crashes_dead_letter_only_the_head() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let endpoint = outbox.endpoint("ci", &receiver.url("/"), "").await;
    for body in ["poison", "innocent", "harmless"] {
        outbox.record_without_wake("a", body.as_bytes()).await;
    }
    let session = outbox.database.session().await.unwrap();
    for crash in 0..3 {
        let claimed = if crash < 2 {
            claim::claim(&session, Uuid::new_v4(), &[outbox.quota(endpoint, 1).await], READING)
                .await
                .unwrap()
                .lanes
                .pop()
        } else {
            assert!(
                claim::claim(&session, Uuid::new_v4(), &[outbox.quota(endpoint, 1).await], READING)
                    .await
                    .unwrap()
                    .lanes
                    .is_empty()
            );
            let quotas = [outbox.quota(endpoint, 1).await];
            claim::claim_of(&session, Uuid::new_v4(), None, &quotas, READING, true, i64::MAX).await.unwrap().lanes.pop()
        };
        let count = if crash == 0 { 3 } else { 1 };
        assert_eq!(claimed.unwrap().deliveries.len(), count, "after a crash one delivery at a time");
        outbox.sql.execute("UPDATE outbox_lanes SET ready_at = now(), leased_until = now()", &[]).await.unwrap();
    }
    let worker = outbox.worker();
    outbox.drained().await;
    worker.stop().await;
    assert_eq!(
        receiver.requests().iter().map(surehook_testkit::receiver::Request::text).collect::<Vec<_>>(),
        ["innocent", "harmless"]
    );
    assert_eq!(
        outbox.count("SELECT count(*) FROM outbox_dlq WHERE reason = 'crashed_worker' AND body = 'poison'").await,
        1
    );
}

#[tokio::test]
async fn graceful_stop_releases_lanes_without_counting_attempts() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::start(|r| match r.path.as_str() {
        "/fast" => MockResponse::status(200).after(Duration::from_millis(100)),
        _ => MockResponse::Hang,
    })
    .await;
    outbox.endpoint("fast", &receiver.url("/fast"), "in_flight_max = 10, timeout_ms = 120000").await;
    outbox.endpoint("never", &receiver.url("/never"), "in_flight_max = 10, timeout_ms = 120000").await;
    outbox.fill(10).await;
    let worker = outbox.worker_with(WorkerSettings { window_start: 10, ..settings() });
    receiver.wait_for(20).await;
    tokio::join!(worker.stop(), worker.stop());
    let count = async |sql: &str| outbox.count(sql).await;
    assert_eq!(
        count("SELECT count(*) FROM outbox_status WHERE status = 'published' AND endpoint_name = 'fast'").await,
        10
    );
    assert_eq!(
        count(
            "SELECT count(*) FROM outbox_status WHERE status = 'pending' AND attempts = 0 AND endpoint_name = 'never'"
        )
        .await,
        10
    );
    assert_eq!(count("SELECT count(*) FROM outbox_lanes WHERE owner IS NOT NULL OR attempts > 0").await, 0);
    assert_eq!(count("SELECT count(*) FROM outbox_lanes WHERE ready_at <= now()").await, 10, "and due at once");
    outbox.database.close().await;
    surehook_testkit::eventually(DEADLINE, async || {
        // A pooler keeps its sessions, but no transaction is open in them.
        let kept = if is_pooled() { "idle" } else { "none" };
        let ours = format!("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'outbox-test' AND state <> '{kept}'");
        (outbox.count(&ours).await == 0).then_some(())
    })
    .await;
}

#[tokio::test]
async fn delivery_resumes_after_connections_are_terminated() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("ci", &receiver.url("/"), "").await;
    let worker = outbox.worker();
    for round in 0..5 {
        for n in 0..10 {
            let sql = "SELECT outbox_enqueue('Happened', $1, $2)";
            outbox.sql.execute(sql, &[&format!("key-{n}"), &format!("{round}").into_bytes()]).await.unwrap();
            outbox.wake.wake();
        }
        // Every session of ours is cut, whatever it is doing at that moment.
        let cut = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
                    WHERE datname = current_database() AND application_name = 'outbox-test'";
        outbox.count(cut).await;
        surehook_testkit::eventually(DEADLINE, async || {
            outbox.database.session().await.ok()?.batch_execute("SELECT 1").await.ok()
        })
        .await;
    }
    outbox.drained().await;
    worker.stop().await;
    let ids: HashSet<String> =
        receiver.requests().iter().map(|r| r.header("x-webhook-id").unwrap().to_owned()).collect();
    assert_eq!(ids.len(), 50);
    assert_eq!(outbox.states().await, [("published".to_owned(), 50)]);
}
