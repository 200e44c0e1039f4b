//! Endpoints and what an operator does, against a real PostgreSQL.

use surehook_outbox::model::delivery_options::OnDead;
use surehook_outbox::model::end_reason::EndReason;
use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::store::endpoints;
use surehook_outbox::store::operate::{
    DeadLetterFilter, DeadLetterReason, DeadLetterState, DeliveryFilter, DeliveryStatus, Dismissed, EventFilter,
    HeadOutcome, ReplaySettings, Replayed, attempts, dismiss, dismiss_many, list_dead_letters, list_deliveries,
    list_events, replay, retry_now, show_dead_letter, show_delivery, show_event, skip,
};
use surehook_outbox::{Database, Session};
use surehook_testkit::postgres::{Pgbouncer, TestDatabase};
use uuid::Uuid;

use crate::common::endpoint_at;

struct World {
    database: Database,
    session: Session,
    _pooler: Option<Pgbouncer>,
    _dropped_last: TestDatabase,
}

async fn world() -> World {
    let test_database = crate::common::database().await;
    let pooler = crate::common::pooler().await;
    let database = crate::common::connect(&test_database, pooler.as_ref(), 4);
    let session = database.session().await.unwrap();
    World { database, session, _pooler: pooler, _dropped_last: test_database }
}

impl World {
    async fn endpoint(&self, name: &str) -> Uuid {
        endpoints::add(&self.database, name, "native", endpoint_at("https://ci.example.com/hook"))
            .await
            .unwrap()
            .endpoint_id
    }

    async fn enqueue(&self, aggregate: &str, payload: &str) -> Uuid {
        self.session
            .query_one("SELECT outbox_enqueue('RepositoryPushed', $1, $2)", &[&aggregate, &payload.as_bytes()])
            .await
            .unwrap()
            .get(0)
    }

    async fn deliveries_of(&self, event: Uuid) -> Vec<Uuid> {
        let filter = DeliveryFilter { event_ids: Some(vec![event]), limit: 10, ..DeliveryFilter::default() };
        list_deliveries(&self.database, &filter).await.unwrap().iter().map(|found| found.delivery_id).collect()
    }

    async fn sent(&self, aggregate: &str, payload: &str) -> Uuid {
        let event = self.enqueue(aggregate, payload).await;
        self.deliveries_of(event).await[0]
    }

    async fn lane(&self, delivery: Uuid) -> i64 {
        show_delivery(&self.database, delivery).await.unwrap().unwrap().lane_id
    }

    async fn sql(&self, statement: &str, lane: i64) {
        let changed = self.session.execute(statement, &[&lane]).await.unwrap();
        assert_eq!(changed, 1, "{statement}");
    }

    /// What a worker records when the head gets through, or dies.
    async fn end_head(&self, lane: i64, ends: &str, blocks: bool) {
        let outcome = if ends == "published" { "success" } else { "strike" };
        self.session
            .execute(
                "INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, error, response_body, started_at, duration_ms, created_at)
                 SELECT l.lane_id, d.seq, 1, d.delivery_id, $2, $3, CASE $3 WHEN 'published' THEN 200 ELSE 500 END,
                        CASE $3 WHEN 'failed' THEN 'answered 500' END, '\\xff6f6b', clock_timestamp(), 3, clock_timestamp()
                   FROM outbox_lanes l JOIN outbox_deliveries d ON d.lane_id = l.lane_id AND d.seq = l.done_seq + 1 WHERE l.lane_id = $1",
                &[&lane, &outcome, &ends],
            )
            .await
            .unwrap();
        if ends == "failed" {
            self.session
                .execute(
                    "INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id,
                            aggregate_name, webhook_name, format, headers, body, reason, attempts, last_status_code, last_error, lane_id, seq,
                            event_created_at, failed_at, updated_at)
                     SELECT d.delivery_id, l.endpoint_id, ep.name, ep.url, l.ordering_key, d.event_id, e.event_type, e.aggregate_id,
                            e.aggregate_name, d.webhook_name, 'native', '{}', e.payload, 'max_attempts', 5, 500, 'answered 500', l.lane_id,
                            d.seq, e.created_at, clock_timestamp(), clock_timestamp()
                       FROM outbox_lanes l JOIN outbox_deliveries d ON d.lane_id = l.lane_id AND d.seq = l.done_seq + 1
                       JOIN outbox_events e ON e.event_id = d.event_id JOIN endpoints ep ON ep.endpoint_id = l.endpoint_id
                      WHERE l.lane_id = $1
                     ON CONFLICT (delivery_id) DO UPDATE SET state = 'dead', seq = excluded.seq",
                    &[&lane],
                )
                .await
                .unwrap();
        } else {
            self.session
                .execute(
                    "UPDATE outbox_dlq q SET state = 'delivered' FROM outbox_lanes l, outbox_deliveries d
                      WHERE l.lane_id = $1 AND d.lane_id = l.lane_id AND d.seq = l.done_seq + 1 AND d.replay AND q.delivery_id = d.delivery_id",
                    &[&lane],
                )
                .await
                .unwrap();
        }
        let moved = if blocks {
            "UPDATE outbox_lanes SET ready_at = 'infinity' WHERE lane_id = $1"
        } else {
            "UPDATE outbox_lanes SET done_seq = done_seq + 1, ready_at = CASE WHEN done_seq + 1 < last_seq THEN now() END,
                    owner = NULL, leased_until = NULL WHERE lane_id = $1"
        };
        self.sql(moved, lane).await;
    }

    async fn status(&self, delivery: Uuid) -> DeliveryStatus {
        show_delivery(&self.database, delivery).await.unwrap().unwrap().status
    }

    async fn assert_lane(&self, lane: i64, condition: &str) {
        let sql = format!("SELECT ({condition}) IS TRUE, to_json(l)::text FROM outbox_lanes AS l WHERE lane_id = $1");
        let row = self.session.query_one(&sql, &[&lane]).await.unwrap();
        assert!(row.get::<_, bool>(0), "{condition} is false of {}", row.get::<_, &str>(1));
    }
}

fn ref_of(_: &str, payload: &[u8]) -> Option<String> {
    let payload: serde_json::Value = serde_json::from_slice(payload).ok()?;
    payload["ref"].as_str().map(str::to_owned)
}

const UNLESS_OUTDATED: ReplaySettings = ReplaySettings { subject_of: Some(ref_of), new_id: false };

const IS_DUE: &str = "owner IS NULL AND ready_at <= clock_timestamp()";
const LEASE: &str = "UPDATE outbox_lanes SET owner = gen_random_uuid(), leased_until = now() + interval '1 min',
    ready_at = now() + interval '1 min', epoch = epoch + 1 WHERE lane_id = $1";
const BACK_OFF: &str =
    "UPDATE outbox_lanes SET ready_at = now() + interval '5 min', attempts = 2, strikes = 2, first_tried_at = now(),
    last_error = 'answered 500' WHERE lane_id = $1";

#[tokio::test]
async fn removal_cancels_only_that_endpoints_deliveries() {
    let world = world().await;
    let (gone, stays) = (world.endpoint("gone").await, world.endpoint("stays").await);
    for nth in 0..6 {
        world.enqueue(&format!("repository-{}", nth % 3), "{}").await;
    }
    let filter = |endpoint| DeliveryFilter { endpoint_id: Some(endpoint), limit: 100, ..DeliveryFilter::default() };
    let first = list_deliveries(&world.database, &filter(gone)).await.unwrap();
    world.sql(LEASE, first[0].lane_id).await;
    let removed = endpoints::remove(&world.database, "gone").await.unwrap();
    assert_eq!(removed.cancelled, 6);
    let left = list_deliveries(&world.database, &filter(gone)).await.unwrap();
    assert_eq!(left.iter().filter(|found| found.status == DeliveryStatus::Cancelled).count(), 6);
    let others = list_deliveries(&world.database, &filter(stays)).await.unwrap();
    assert_eq!(others.iter().filter(|found| found.status == DeliveryStatus::Pending).count(), 6);
    assert_eq!(
        retry_now(&world.database, first[0].delivery_id).await.unwrap(),
        HeadOutcome::Ended(DeliveryStatus::Cancelled)
    );
}

#[tokio::test]
async fn lists_are_filtered_limited_and_newest_first() {
    let world = world().await;
    world.endpoint("ci").await;
    let mut events = Vec::new();
    for nth in 0..5 {
        events.push(world.enqueue(if nth < 3 { "app" } else { "web" }, &format!(r#"{{"after":"c0ffee{nth}"}}"#)).await);
    }
    let all = list_events(&world.database, &EventFilter { limit: 10, ..EventFilter::default() }).await.unwrap();
    let ids: Vec<Uuid> = all.iter().map(|event| event.event_id).collect();
    assert_eq!(ids, events.iter().rev().copied().collect::<Vec<_>>());
    assert!(all.iter().all(|event| event.deliveries == 1));
    let page = list_events(&world.database, &EventFilter { limit: 2, ..EventFilter::default() }).await.unwrap();
    assert_eq!(page.iter().map(|event| event.event_id).collect::<Vec<_>>(), ids[..2]);
    let filter = EventFilter { aggregate_id: Some("web".into()), limit: 10, ..EventFilter::default() };
    assert_eq!(list_events(&world.database, &filter).await.unwrap().len(), 2);
    let filter = EventFilter { payload_contains: Some(b"c0ffee1".to_vec()), limit: 10, ..EventFilter::default() };
    assert_eq!(list_events(&world.database, &filter).await.unwrap()[0].event_id, events[1]);
    let (event, payload) = show_event(&world.database, events[0]).await.unwrap().unwrap();
    assert_eq!((event.aggregate_id.as_str(), payload.as_slice()), ("app", br#"{"after":"c0ffee0"}"#.as_slice()));
    assert!(show_event(&world.database, Uuid::new_v4()).await.unwrap().is_none());

    let lane = world.lane(world.deliveries_of(events[0]).await[0]).await;
    world.end_head(lane, "published", false).await;
    let with = |status, aggregate: Option<&str>| DeliveryFilter {
        status,
        aggregate_id: aggregate.map(Into::into),
        limit: 10,
        ..DeliveryFilter::default()
    };
    for (status, aggregate, count) in [
        (None, None, 5),
        (Some(DeliveryStatus::Pending), None, 4),
        (Some(DeliveryStatus::Pending), Some("app"), 2),
        (Some(DeliveryStatus::Published), None, 1),
        (Some(DeliveryStatus::Published), Some("web"), 0),
        (Some(DeliveryStatus::Failed), None, 0),
    ] {
        let found = list_deliveries(&world.database, &with(status, aggregate)).await.unwrap();
        assert_eq!(found.len(), count, "{status:?} {aggregate:?}");
    }
    let tried = attempts(&world.database, world.deliveries_of(events[0]).await[0]).await.unwrap();
    assert_eq!((tried.len(), tried[0].status_code, tried[0].ends.as_deref()), (1, Some(200), Some("published")));
    assert_eq!(tried[0].response_body.as_deref(), Some("\u{fffd}ok"));
}

#[tokio::test]
async fn retry_now_moves_the_head_only() {
    let world = world().await;
    world.endpoint("ci").await;
    let (first, second) = (world.sent("app", "1").await, world.sent("app", "2").await);
    let lane = world.lane(first).await;
    world.sql(BACK_OFF, lane).await;
    assert_eq!(retry_now(&world.database, second).await.unwrap(), HeadOutcome::Behind { head: Some(first), ahead: 1 });
    assert_eq!(retry_now(&world.database, first).await.unwrap(), HeadOutcome::Done);
    world.assert_lane(lane, &format!("{IS_DUE} AND attempts = 2 AND strikes = 2")).await;
    world.sql(LEASE, lane).await;
    assert!(matches!(retry_now(&world.database, first).await.unwrap(), HeadOutcome::Leased { .. }));
    world.end_head(lane, "published", false).await;
    assert_eq!(retry_now(&world.database, first).await.unwrap(), HeadOutcome::Ended(DeliveryStatus::Published));
    assert_eq!(retry_now(&world.database, Uuid::new_v4()).await.unwrap(), HeadOutcome::Unknown);
}

#[tokio::test]
async fn skip_ends_the_head_and_the_lane_continues() {
    let world = world().await;
    world.endpoint("ci").await;
    let (first, second) = (world.sent("app", "1").await, world.sent("app", "2").await);
    let lane = world.lane(first).await;
    assert_eq!(skip(&world.database, second, true).await.unwrap(), HeadOutcome::Behind { head: Some(first), ahead: 1 });
    world.sql(BACK_OFF, lane).await;
    world.sql(LEASE, lane).await;
    assert!(matches!(skip(&world.database, first, false).await.unwrap(), HeadOutcome::Leased { .. }));
    let epoch = async || -> i64 {
        world.session.query_one("SELECT epoch FROM outbox_lanes WHERE lane_id = $1", &[&lane]).await.unwrap().get(0)
    };
    let before = epoch().await;
    assert_eq!(skip(&world.database, first, true).await.unwrap(), HeadOutcome::Done);
    assert_eq!(epoch().await, before + 1);
    assert_eq!(world.status(first).await, DeliveryStatus::Skipped);
    let tried = attempts(&world.database, first).await.unwrap();
    assert_eq!((tried.len(), tried[0].outcome.as_str(), tried[0].attempt), (1, "not_sent", 2));
    world.assert_lane(lane, &format!("{IS_DUE} AND done_seq = 1 AND attempts = 0 AND strikes = 0")).await;
    assert_eq!(skip(&world.database, second, false).await.unwrap(), HeadOutcome::Done);
    world.assert_lane(lane, "done_seq = last_seq AND ready_at IS NULL").await;
    assert_eq!(skip(&world.database, second, false).await.unwrap(), HeadOutcome::Ended(DeliveryStatus::Skipped));
}

#[tokio::test]
async fn a_dead_letter_is_replayed_under_its_id() {
    let world = world().await;
    world.endpoint("ci").await;
    let dead = world.sent("app", r#"{"ref":"refs/heads/main"}"#).await;
    let lane = world.lane(dead).await;
    world.end_head(lane, "failed", false).await;
    assert_eq!(world.status(dead).await, DeliveryStatus::Failed);
    let filter = DeadLetterFilter { state: Some(DeadLetterState::Dead), limit: 10, ..DeadLetterFilter::default() };
    let letters = list_dead_letters(&world.database, &filter).await.unwrap();
    assert_eq!((letters.len(), letters[0].delivery_id, letters[0].reason), (1, dead, DeadLetterReason::MaxAttempts));
    let (_, body) = show_dead_letter(&world.database, dead).await.unwrap().unwrap();
    assert_eq!(body.unwrap(), br#"{"ref":"refs/heads/main"}"#);

    // Swept away while it was idle: the lane is made again.
    world.sql("DELETE FROM outbox_lanes WHERE lane_id = $1", lane).await;
    assert_eq!(
        replay(&world.database, dead, &UNLESS_OUTDATED).await.unwrap(),
        Replayed::Appended { delivery_id: dead, ahead: 0 }
    );
    assert_eq!(replay(&world.database, dead, &UNLESS_OUTDATED).await.unwrap(), Replayed::AlreadyReplaying);
    let delivery = show_delivery(&world.database, dead).await.unwrap().unwrap();
    assert_eq!((delivery.status, delivery.replay, delivery.seq), (DeliveryStatus::Pending, true, 1));
    assert_eq!(list_dead_letters(&world.database, &filter).await.unwrap().len(), 0);

    // It dies again, and is replayed and let go: it is dead as before.
    world.end_head(delivery.lane_id, "failed", false).await;
    assert_eq!(
        replay(&world.database, dead, &UNLESS_OUTDATED).await.unwrap(),
        Replayed::Appended { delivery_id: dead, ahead: 0 }
    );
    assert_eq!(skip(&world.database, dead, false).await.unwrap(), HeadOutcome::Done);
    let (letter, _) = show_dead_letter(&world.database, dead).await.unwrap().unwrap();
    assert_eq!((letter.state, letter.replays), (DeadLetterState::Dead, 2));

    assert_eq!(
        replay(&world.database, dead, &UNLESS_OUTDATED).await.unwrap(),
        Replayed::Appended { delivery_id: dead, ahead: 0 }
    );
    world.end_head(delivery.lane_id, "published", false).await;
    assert_eq!(replay(&world.database, dead, &UNLESS_OUTDATED).await.unwrap(), Replayed::AlreadyDelivered);
    endpoints::remove(&world.database, "ci").await.unwrap();
    assert_eq!(replay(&world.database, dead, &ReplaySettings::default()).await.unwrap(), Replayed::EndpointRemoved);
    assert_eq!(replay(&world.database, Uuid::new_v4(), &ReplaySettings::default()).await.unwrap(), Replayed::Unknown);
}

#[tokio::test]
async fn replay_is_refused_after_a_newer_event_for_the_same_subject() {
    let world = world().await;
    world.endpoint("ci").await;
    let main = r#"{"ref":"refs/heads/main"}"#;
    let first = world.sent("app", main).await;
    let lane = world.lane(first).await;
    let other = world.sent("app", r#"{"ref":"refs/heads/other"}"#).await;
    world.end_head(lane, "failed", false).await;
    world.end_head(lane, "published", false).await;
    // Another ref does not outdate it; a newer one of the same ref that is dead does not either.
    let second = world.sent("app", main).await;
    world.end_head(lane, "failed", false).await;

    // Both in their old order: each is allowed.
    assert_eq!(
        replay(&world.database, first, &UNLESS_OUTDATED).await.unwrap(),
        Replayed::Appended { delivery_id: first, ahead: 0 }
    );
    assert_eq!(
        replay(&world.database, second, &UNLESS_OUTDATED).await.unwrap(),
        Replayed::Appended { delivery_id: second, ahead: 1 }
    );
    world.end_head(lane, "failed", false).await;
    let outdated = |published| Replayed::Outdated { by: second, published, subject: "refs/heads/main".into() };
    assert_eq!(replay(&world.database, first, &UNLESS_OUTDATED).await.unwrap(), outdated(false));
    world.end_head(lane, "published", false).await;
    assert_eq!(replay(&world.database, first, &UNLESS_OUTDATED).await.unwrap(), outdated(true));
    assert_eq!(
        replay(&world.database, first, &ReplaySettings::default()).await.unwrap(),
        Replayed::Appended { delivery_id: first, ahead: 0 }
    );
    assert_eq!(world.status(other).await, DeliveryStatus::Published);
}

#[tokio::test]
async fn concurrent_or_replayed_newer_event_outdates_a_dead_letter() {
    let world = world().await;
    world.endpoint("ci").await;
    let main = r#"{"ref":"refs/heads/main"}"#;
    let (first, second) = (world.sent("app", main).await, world.sent("app", main).await);
    let lane = world.lane(first).await;
    world.end_head(lane, "failed", false).await;
    world.end_head(lane, "failed", false).await;

    // It is recorded at this moment, and commits while the replay waits for the lane.
    let mut session = world.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    let enqueue = "SELECT outbox_enqueue('RepositoryPushed', 'app', $1)";
    let third: Uuid = transaction.query_one(enqueue, &[&main.as_bytes()]).await.unwrap().get(0);
    let commit = async {
        let waits =
            "SELECT count(*) > 0 FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        surehook_testkit::eventually(crate::common::DEADLINE, async || {
            world.session.query_one(waits, &[]).await.unwrap().get::<_, bool>(0).then_some(())
        })
        .await;
        transaction.commit().await.unwrap();
    };
    let (replayed, ()) = tokio::join!(replay(&world.database, first, &UNLESS_OUTDATED), commit);
    let outdated = |by, published| Replayed::Outdated { by, published, subject: "refs/heads/main".into() };
    let third = world.deliveries_of(third).await[0];
    assert_eq!(replayed.unwrap(), outdated(third, false));
    world.end_head(lane, "failed", false).await;

    // It was dead itself, and sent again under a new id.
    let anew = ReplaySettings { new_id: true, ..UNLESS_OUTDATED };
    let Replayed::Appended { delivery_id, .. } = replay(&world.database, second, &anew).await.unwrap() else {
        panic!()
    };
    assert_eq!(replay(&world.database, first, &UNLESS_OUTDATED).await.unwrap(), outdated(delivery_id, false));
    world.end_head(lane, "published", false).await;
    assert_eq!(replay(&world.database, first, &UNLESS_OUTDATED).await.unwrap(), outdated(delivery_id, true));
    let appended = Replayed::Appended { delivery_id: third, ahead: 0 };
    assert_eq!(
        replay(&world.database, third, &UNLESS_OUTDATED).await.unwrap(),
        appended,
        "the older one outdates nothing"
    );
}

#[tokio::test]
async fn dead_letters_can_be_dismissed_unless_they_block_a_lane() {
    let world = world().await;
    let settings = EndpointChange { on_dead: Some(OnDead::Block), ..endpoint_at("https://ci.example.com/") };
    endpoints::add(&world.database, "strict", "native", settings).await.unwrap();
    let mut dead = Vec::new();
    for (aggregate, blocks) in [("a", false), ("b", false), ("c", false), ("d", true)] {
        let delivery = world.sent(aggregate, "{}").await;
        world.end_head(world.lane(delivery).await, "failed", blocks).await;
        dead.push(delivery);
    }
    let database = &world.database;
    assert_eq!(dismiss(database, dead[0]).await.unwrap(), Dismissed::Done);
    assert_eq!(dismiss(database, dead[0]).await.unwrap(), Dismissed::Settled(DeadLetterState::Dismissed));
    assert_eq!(dismiss(database, dead[3]).await.unwrap(), Dismissed::StopsItsLane);
    assert_eq!(dismiss(database, Uuid::new_v4()).await.unwrap(), Dismissed::Unknown);
    let of_b = DeadLetterFilter { aggregate_id: Some("b".into()), ..DeadLetterFilter::default() };
    assert_eq!(dismiss_many(database, &of_b).await.unwrap(), (1, 0));
    assert_eq!(dismiss_many(database, &DeadLetterFilter::default()).await.unwrap(), (1, 1));
    // Somebody needs it after all; a newer message outdates it as before.
    let replayed = replay(database, dead[0], &UNLESS_OUTDATED).await.unwrap();
    assert_eq!(replayed, Replayed::Appended { delivery_id: dead[0], ahead: 0 });
    let main = r#"{"ref":"refs/heads/main"}"#;
    let (older, newer) = (world.sent("e", main).await, world.sent("e", main).await);
    world.end_head(world.lane(older).await, "failed", false).await;
    assert_eq!(dismiss(database, older).await.unwrap(), Dismissed::Done);
    let outdated = Replayed::Outdated { by: newer, published: false, subject: "refs/heads/main".into() };
    assert_eq!(replay(database, older, &UNLESS_OUTDATED).await.unwrap(), outdated);
}

#[tokio::test]
async fn retry_replay_and_skip_each_unblock_a_lane() {
    let world = world().await;
    let settings = EndpointChange { on_dead: Some(OnDead::Block), ..endpoint_at("https://ci.example.com/") };
    endpoints::add(&world.database, "strict", "native", settings).await.unwrap();
    for act in ["retry", "replay", "skip"] {
        let main = r#"{"ref":"refs/heads/main"}"#;
        let (first, second) = (world.sent(act, main).await, world.sent(act, main).await);
        let lane = world.lane(first).await;
        world.end_head(lane, "failed", true).await;
        assert_eq!(world.status(first).await, DeliveryStatus::Failed);
        assert_eq!(world.status(second).await, DeliveryStatus::Pending);
        match act {
            "retry" => assert_eq!(retry_now(&world.database, first).await.unwrap(), HeadOutcome::Done),
            "replay" => assert_eq!(
                replay(&world.database, first, &UNLESS_OUTDATED).await.unwrap(),
                Replayed::Revived { delivery_id: first },
                "it goes out before the newer one, which waits behind it"
            ),
            _ => assert_eq!(skip(&world.database, first, false).await.unwrap(), HeadOutcome::Done),
        }
        let (letter, _) = show_dead_letter(&world.database, first).await.unwrap().unwrap();
        world.assert_lane(lane, IS_DUE).await;
        if act == "skip" {
            assert_eq!(world.status(first).await, DeliveryStatus::Failed);
            world.assert_lane(lane, "done_seq = 1").await;
            assert_eq!(letter.state, DeadLetterState::Dead);
        } else {
            assert_eq!(world.status(first).await, DeliveryStatus::Pending);
            world.assert_lane(lane, "done_seq = 0").await;
            assert_eq!(letter.state, DeadLetterState::Replaying);
            world.end_head(lane, "published", false).await;
            assert_eq!(world.status(first).await, DeliveryStatus::Published);
        }
    }
}

#[tokio::test]
async fn a_skip_has_its_reason_whichever_release_has_stored_it() {
    use EndReason::{ForeignEvent, LeftToForge, Operator, StaleAlert, WithheldByGate};

    let world = world().await;
    world.endpoint("ci").await;
    let id = world.sent("app", "{}").await;
    let reasons = async || {
        let delivery = show_delivery(&world.database, id).await.unwrap().unwrap();
        (delivery.end_reason, attempts(&world.database, id).await.unwrap().pop().and_then(|last| last.end_reason))
    };
    assert_eq!(reasons().await, (None, None));
    assert_eq!(skip(&world.database, id, false).await.unwrap(), HeadOutcome::Done);
    assert_eq!(reasons().await, (Some(Operator), Some(Operator)));

    let to_forge = "withheld: the CI server gets this event from the forge";
    for (code, has_worker, error, expected) in [
        // A code needs no text.
        (Some("left_to_forge"), true, "erased", LeftToForge),
        (Some("withheld_by_gate"), true, "erased", WithheldByGate),
        (Some("stale_alert"), false, "erased", StaleAlert),
        (Some("foreign_event"), false, "erased", ForeignEvent),
        // As 0.12.0 stores them.
        (Some("withheld"), true, to_forge, LeftToForge),
        (Some("withheld"), true, "withheld: the endpoint gets only the newest update that is ready", WithheldByGate),
        (None, false, "skipped because its alert was resolved before it could be delivered", StaleAlert),
        (None, false, "skipped by an operator", Operator),
        // As 0.6.0 does.
        (None, true, to_forge, LeftToForge),
    ] {
        // The result is what a running 0.12.0 asks about the row.
        let store =
            "UPDATE outbox_attempts SET cause_code = $1, worker = CASE WHEN $2 THEN gen_random_uuid() END, error = $3
                     RETURNING outbox_is_withheld(ends, cause_code, worker)";
        let stored = world.session.query_one(store, &[&code, &has_worker, &error]).await.unwrap();
        assert_eq!(stored.get::<_, bool>(0), has_worker, "{code:?} {error}");
        assert_eq!(reasons().await, (Some(expected), Some(expected)), "{code:?} {error}");
    }
}
