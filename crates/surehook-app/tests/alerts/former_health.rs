//! Compares the facts and verdicts about delivery with those of the statements in `former/`, on random installations.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use surehook_app::health::sql::delivery;
use surehook_core::model::alerts::delivery::{EndpointFacts, Thresholds, assess};
use surehook_test_app::TestApp;

const INSTALLATION: &str = "
    INSERT INTO endpoints (name, url, secret, aggregate_group, owner)
    SELECT 'e' || n, 'http://127.0.0.1:9/', 's', 'g' || n, CASE WHEN random() < 0.25 THEN 'g' || n END
      FROM generate_series(1, 60) AS n;
    SELECT outbox_enqueue('T', 'g' || n || '/' || lane, '1')
      FROM generate_series(1, 60) AS n, generate_series(1, 3) AS lane, generate_series(1, 3)
     WHERE n % 6 > 0 AND random() + n * 0 + lane * 0 < 0.6;

    -- Failed first deliveries. Some become dead letters, of which some block lanes that have more work.
    UPDATE outbox_lanes SET attempts = 1, last_error = 'failed ' || lane_id, first_tried_at = now(),
           updated_at = now() - lane_id * interval '1 second', ready_at = now() + (random() - 0.5)::numeric(2, 1) * interval '1 hour'
     WHERE random() < 0.6;
    INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, status_code, started_at, duration_ms, created_at)
    SELECT lane_id, 1, 1, delivery_id, 'strike', 400 + lane_id % 4, now() - (random() * 2)::int * interval '40 seconds', 1, now()
      FROM outbox_lanes JOIN outbox_deliveries USING (lane_id) WHERE attempts = 1 AND seq = 1;
    INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id,
                            aggregate_name, webhook_name, format, headers, body, reason, attempts, last_status_code,
                            lane_id, seq, event_created_at, failed_at, updated_at, state, is_outdated)
    SELECT delivery_id, endpoint_id, 'e', 'http://127.0.0.1:9/', ordering_key, event_id, 'T', aggregate_id, 'g', 'T',
           'native', '{}', '1', (ARRAY['max_attempts', 'max_age'])[1 + lane_id % 2], 1, nullif(400 + lane_id % 3, 400),
           lane_id, 1, event_created_at, now() - lane_id * interval '1 minute', now(),
           CASE WHEN random() < 0.3 THEN 'replaying' ELSE 'dead' END, random() < 0.3
      FROM outbox_lanes JOIN outbox_deliveries USING (lane_id) WHERE attempts = 1 AND seq = 1 AND random() < 0.6;
    UPDATE outbox_lanes SET ready_at = 'infinity'
     WHERE last_seq > 1 AND lane_id IN (SELECT lane_id FROM outbox_dlq WHERE state = 'dead') AND random() < 0.5;

    INSERT INTO outbox_workers (worker_id, node, heartbeat_at, stalled)
    SELECT gen_random_uuid(), 'host' || n || ' (process 1)', now() - interval '1 hour', CASE n WHEN 1 THEN 'claims' END
      FROM generate_series(1, 2) AS n;
    INSERT INTO outbox_workers_lost (worker_id, node, heartbeat_at, lost_at)
    SELECT gen_random_uuid(), 'host' || n || ' (process 2)', now() - interval '2 hours', now() - n % 2 * interval '2 hours'
      FROM generate_series(1, 4) AS n;
    INSERT INTO outbox_windows (endpoint_id, worker_id, in_flight, in_flight_limit, silences_in_a_row, circuit, opened_at,
                                next_probe_at)
    SELECT endpoint_id, (SELECT worker_id FROM outbox_workers LIMIT 1), 0, 1, 9, 'open',
           now() - (random() * 2)::int * interval '80 seconds', now()
      FROM endpoints WHERE random() < 0.4;
    INSERT INTO endpoint_successes (endpoint_id, last_success_at)
    SELECT endpoint_id, now() - (random() * 3)::int * interval '50 seconds' FROM endpoints WHERE random() < 0.4;

    SELECT outbox_publish('T', 'g' || n || '/9', '1') FROM generate_series(1, 60) AS n WHERE random() < 0.2;
    UPDATE endpoints SET state = 'paused', state_reason = 'it is gone', gone_reason = CASE WHEN random() < 0.5 THEN 'it is gone' END
     WHERE random() < 0.2;
    UPDATE endpoints SET event_types = '{surehook.alert}' WHERE owner IS NULL AND random() < 0.1";

#[tokio::test]
async fn the_facts_and_verdicts_are_those_of_the_former_statements() {
    let mut kinds = BTreeSet::new();
    for seed in [0.1, 0.2, 0.3, 0.4] {
        let test = TestApp::new().await;
        test.execute(&format!("SELECT setseed({seed}); {INSTALLATION}")).await;
        let session = test.database.session().await.unwrap();
        let facts = delivery::totals(&session).await.unwrap();
        let sample = delivery::sample(&session).await.unwrap();

        for pending_max_s in [0.0, 900.0] {
            let rows =
                test.sql.query(include_str!("former/monitor_problems.sql"), &[&pending_max_s, &60.0]).await.unwrap();
            let former: BTreeSet<(String, String, bool, String)> = (rows.iter())
                .map(|row| (row.get("kind"), row.get("subject"), row.get("is_recovering"), row.get("details")))
                .collect();
            let pending_max = SignedDuration::from_secs_f64(pending_max_s);
            let found = assess(&sample, Thresholds { pending_max, worker_lost_max: SignedDuration::from_secs(60) });
            let found: BTreeSet<(String, String, bool, String)> = (found.into_iter())
                .map(|problem| (problem.kind.name().into(), problem.subject, problem.is_tentative, problem.details))
                .collect();
            let differences = Vec::from_iter(found.symmetric_difference(&former));
            assert!(differences.is_empty(), "seed {seed}: {differences:#?}");
            kinds.extend(found.into_iter().map(|problem| problem.0));
        }

        // The former statements counted the dead letter that blocks a lane as pending.
        let blocked =
            |endpoints: &[EndpointFacts]| endpoints.iter().map(|endpoint| endpoint.lanes_blocked).sum::<i64>();
        let gauges = test.sql.query_one(include_str!("former/gauges.sql"), &[]).await.unwrap();
        for (name, value) in [
            ("pending", facts.pending(|_| true) + blocked(&facts.endpoints)),
            ("lanes_with_work", facts.endpoints.iter().map(|endpoint| endpoint.lanes_with_work).sum()),
            ("lanes_blocked", facts.lanes_blocked()),
            ("dead_letters", facts.dead_letters()),
            ("workers_alive", facts.workers.alive()),
            ("workers_stuck", facts.workers.stuck()),
        ] {
            assert_eq!(gauges.get::<_, i64>(name), value, "seed {seed}: {name}");
        }
        let progress = test.sql.query_one(include_str!("former/monitor_progress.sql"), &[]).await.unwrap();
        assert_eq!(progress.get::<_, bool>("is_work_without_workers"), sample.lacks_workers(|_| true));

        let ids: Vec<uuid::Uuid> =
            test.sql.query_one("SELECT array_agg(endpoint_id) FROM endpoints", &[]).await.unwrap().get(0);
        let rows = test.sql.query(include_str!("former/monitor_backlogs.sql"), &[&ids]).await.unwrap();
        for (row, new) in rows.iter().zip(delivery::of_endpoints(&test.database, &ids).await.unwrap()) {
            let counts = ["pending", "lanes_with_work", "lanes_failing", "lanes_blocked", "lanes_held", "dead_letters"];
            let pending = new.pending + new.lanes_blocked;
            assert_eq!(
                counts.map(|name| row.get::<_, i64>(name)),
                [pending, new.lanes_with_work, new.lanes_failing, new.lanes_blocked, new.lanes_held, new.dead_letters]
            );
            let times =
                ["next_try_at", "last_error_at", "last_dead_at"].map(|name| row.get::<_, Option<Timestamp>>(name));
            assert_eq!(times, [new.next_try_at, new.last_error_at, new.last_dead_at]);
            assert_eq!((row.get("last_error"), row.get("last_dead_error")), (new.last_error, new.last_dead_error));
            if new.lanes_blocked == 0 {
                assert_eq!(row.get::<_, Option<Timestamp>>("oldest_pending_at"), new.oldest_pending_at);
            }
        }
    }
    assert_eq!(kinds.len(), 6, "{kinds:?}");
}
