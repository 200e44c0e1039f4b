//! Replay jobs on one or several nodes, and the transactions that jobs wait for.

use std::collections::BTreeMap;

use crate::common::backfills::add_with_backfill;
use crate::common::{DEADLINE, Outbox};
use jiff::Timestamp;
use surehook_outbox::admin::jobs::{self, JobSettings};
use surehook_outbox::store::jobs::{
    Backfill, Job, JobGroup, JobOutcome, JobState, NewReplay, Stepped, cancel, create_replay, find, list, resume, step,
};
use surehook_outbox::store::operate::{DeadLetterFilter, DeadLetterReason, ReplaySettings, Replayed, replay};
use surehook_testkit::receiver::{MockResponse, Receiver};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

/// What stands before the first blank.
fn subject_of(_: &str, payload: &[u8]) -> Option<String> {
    String::from_utf8(payload.to_vec()).ok()?.split_once(' ').map(|(subject, _)| subject.to_owned())
}

pub(crate) const ALL: DeadLetterFilter = DeadLetterFilter {
    state: None,
    endpoint_id: None,
    aggregate_id: None,
    reason: None,
    since: None,
    until: None,
    limit: 0,
};

pub(crate) fn of(filter: DeadLetterFilter) -> NewReplay {
    NewReplay { filter, anyway: false, new_ids: false, rate: 100_000 }
}

/// Each step takes one letter. [`make_due`] saves the second between them.
fn one_by_one() -> NewReplay {
    NewReplay { rate: 1, ..of(ALL) }
}

/// The heads of all lanes die, one after another, until nothing is pending.
async fn dead_letter_all(outbox: &Outbox) {
    for statement in [
        "INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, ends, status_code, started_at, duration_ms, created_at)
         SELECT d.lane_id, d.seq, 5, d.delivery_id, 'strike', 'failed', 500, now(), 1, clock_timestamp()
           FROM outbox_deliveries AS d JOIN outbox_lanes AS l ON l.lane_id = d.lane_id AND d.seq > l.done_seq",
        "INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name,
                webhook_name, format, headers, body, reason, attempts, last_status_code, lane_id, seq, event_created_at, failed_at, updated_at)
         SELECT d.delivery_id, l.endpoint_id, p.name, p.url, l.ordering_key, d.event_id, e.event_type, e.aggregate_id, e.aggregate_name,
                d.webhook_name, 'native', '{}', e.payload, 'max_attempts', 5, 500, l.lane_id, d.seq, e.created_at, now(), now()
           FROM outbox_deliveries AS d JOIN outbox_lanes AS l ON l.lane_id = d.lane_id AND d.seq > l.done_seq
           JOIN outbox_events AS e ON e.event_id = d.event_id JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
         ON CONFLICT (delivery_id) DO UPDATE SET state = 'dead', seq = excluded.seq, failed_at = clock_timestamp()",
        "UPDATE outbox_lanes SET done_seq = last_seq, ready_at = NULL WHERE ready_at IS NOT NULL",
    ] {
        outbox.sql.execute(statement, &[]).await.unwrap();
    }
}

/// `lanes` × `each` dead letters of one endpoint, each about something else.
pub(crate) async fn dead_letters(outbox: &Outbox, url: &str, lanes: usize, each: usize) -> Uuid {
    let endpoint = outbox.endpoint("ci", url, "").await;
    for n in 0..each {
        for lane in 0..lanes {
            outbox.record_without_wake(&format!("repo-{lane}"), format!("subject-{lane}-{n} {n}").as_bytes()).await;
        }
    }
    dead_letter_all(outbox).await;
    endpoint
}

pub(crate) async fn step_once(outbox: &Outbox, job: &Job) -> Stepped {
    step(&outbox.database, Some(job.job_id), subject_of, "test", None).await.unwrap()
}

async fn make_due(outbox: &Outbox) {
    outbox.sql.execute("UPDATE outbox_jobs SET next_at = now()", &[]).await.unwrap();
}

/// Works on a job until it has ended, and says how it stands.
async fn run_to_completion(outbox: &Outbox, job: &Job) -> Job {
    loop {
        match step_once(outbox, job).await {
            Stepped::Did { ended: true, .. } => break,
            Stepped::Did { .. } => {}
            // The job waits for older transactions to end. Polling without a pause would take a whole core.
            Stepped::Nothing { due_in: Some(_) } => tokio::time::sleep(std::time::Duration::from_millis(50)).await,
            other => panic!("{other:?}"),
        }
    }
    now(outbox, job).await
}

async fn now(outbox: &Outbox, job: &Job) -> Job {
    find(&outbox.database, job.job_id).await.unwrap().unwrap()
}

pub(crate) fn service(outbox: &Outbox, node: &str) -> (CancellationToken, tokio::task::JoinHandle<()>) {
    let stop = CancellationToken::new();
    let settings = JobSettings { subject_of, node: node.into(), observer: None };
    let running = jobs::run(outbox.database.clone(), outbox.wake.clone(), settings, stop.clone());
    (stop, tokio::spawn(running))
}

#[tokio::test]
async fn two_nodes_replay_each_dead_letter_once_and_in_order() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::with_responses([], MockResponse::status(200)).await;
    dead_letters(&outbox, &receiver.url("/"), 3, 10).await;
    let job = create_replay(&outbox.database, &of(ALL), None).await.unwrap();
    assert_eq!((job.items_total, job.state), (30, JobState::Running));
    let worker = outbox.worker();
    let nodes = [service(&outbox, "one"), service(&outbox, "two")];
    outbox.until("SELECT state = 'done' FROM outbox_jobs").await;
    outbox.drained().await;
    for (stop, running) in nodes {
        stop.cancel();
        running.await.unwrap();
    }
    worker.stop().await;

    let job = now(&outbox, &job).await;
    assert_eq!((job.items_done, job.skipped.values().sum::<i64>(), job.failures), (30, 0, 0));
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE state = 'delivered' AND replays = 1").await, 30);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_deliveries WHERE replay").await, 30);
    let mut arrived: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for request in receiver.requests() {
        let text = String::from_utf8(request.body.to_vec()).unwrap();
        let (subject, n) = text.split_once(' ').unwrap();
        let lane = subject.rsplit_once('-').unwrap().0.to_owned();
        arrived.entry(lane).or_default().push(n.parse().unwrap());
    }
    assert_eq!(arrived.len(), 3);
    for (lane, numbers) in arrived {
        assert_eq!(numbers, (0..10).collect::<Vec<_>>(), "{lane}");
    }
}

#[tokio::test]
async fn interrupted_replay_step_is_rolled_back_and_repeated() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 1, 3).await;
    let job = create_replay(&outbox.database, &one_by_one(), None).await.unwrap();
    assert!(matches!(step_once(&outbox, &job).await, Stepped::Did { done: 1, ended: false, .. }));
    make_due(&outbox).await;
    // The next step waits for the lane, which somebody else holds; its session is then cut off, as by a kill.
    let other = outbox.test_database.client().await;
    other.batch_execute("BEGIN; SELECT FROM outbox_lanes FOR UPDATE").await.unwrap();
    let database = outbox.database.clone();
    let stuck = tokio::spawn(async move { step(&database, None, subject_of, "test", None).await });
    outbox
        .until(
            "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()",
        )
        .await;
    // Others pass the job over: one process at a time.
    assert!(matches!(step_once(&outbox, &job).await, Stepped::Nothing { due_in: Some(_) }));
    outbox
        .count("SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()")
        .await;
    assert!(stuck.await.unwrap().was_interrupted());
    other.batch_execute("ROLLBACK").await.unwrap();
    outbox.sql.execute("UPDATE outbox_jobs SET next_at = now()", &[]).await.unwrap();
    let job = run_to_completion(&outbox, &job).await;
    assert_eq!((job.items_done, job.state), (3, JobState::Done));
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE replays = 1 AND state = 'replaying'").await, 3);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_deliveries WHERE replay").await, 3);
}

#[tokio::test]
async fn a_replay_step_ends_before_a_lane_that_a_producer_holds() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 3, 2).await;
    let job = create_replay(&outbox.database, &of(ALL), None).await.unwrap();
    let producer = outbox.test_database.client().await;
    producer.batch_execute("BEGIN; SELECT FROM outbox_lanes WHERE ordering_key = 'repo-2' FOR UPDATE").await.unwrap();
    assert!(matches!(step_once(&outbox, &job).await, Stepped::Did { done: 2, .. }));

    producer.batch_execute("COMMIT").await.unwrap();
    assert_eq!(run_to_completion(&outbox, &job).await.items_done, 6);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_lanes WHERE last_seq - done_seq = 2").await, 3);
}

#[tokio::test]
async fn a_replay_step_does_not_wait_for_a_lane_that_a_producer_is_creating() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 3, 1).await;
    outbox.sql.batch_execute("DELETE FROM outbox_lane_keys; DELETE FROM outbox_lanes").await.unwrap();
    let job = create_replay(&outbox.database, &of(ALL), None).await.unwrap();
    let producer = outbox.test_database.client().await;
    let create = "BEGIN; SELECT outbox_make_lanes(array_agg(endpoint_id), '{repo-2}', NULL) FROM endpoints";
    producer.batch_execute(create).await.unwrap();
    assert!(matches!(step_once(&outbox, &job).await, Stepped::Did { done: 1, .. }));

    producer.batch_execute("COMMIT").await.unwrap();
    assert_eq!(run_to_completion(&outbox, &job).await.items_done, 3);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_lanes WHERE last_seq - done_seq = 1").await, 3);
}

trait Interrupted {
    fn was_interrupted(&self) -> bool;
}

impl<E> Interrupted for Result<Stepped, E> {
    /// The step did not happen, whether its process could still note that or not.
    fn was_interrupted(&self) -> bool {
        matches!(self, Err(_) | Ok(Stepped::Failed { .. }))
    }
}

#[tokio::test]
async fn replay_filters_select_the_matching_dead_letters() {
    let outbox = Outbox::new().await;
    let ci = dead_letters(&outbox, "http://127.0.0.1:9/", 2, 2).await;
    outbox.endpoint("other", "http://127.0.0.1:9/", "aggregate_id = 'repo-9'").await;
    outbox.sql.execute("UPDATE endpoints SET aggregate_id = 'repo-0' WHERE name = 'ci'", &[]).await.unwrap();
    outbox.record_without_wake("repo-9", b"nine 1").await;
    dead_letter_all(&outbox).await;
    for (reason, ago, nth) in [("max_age", "3 hours", 0), ("max_unanswered", "2 hours", 1)] {
        let sql = format!(
            "UPDATE outbox_dlq SET reason = '{reason}', failed_at = now() - interval '{ago}' WHERE delivery_id =
               (SELECT delivery_id FROM outbox_dlq WHERE aggregate_id = 'repo-1' ORDER BY event_created_at OFFSET {nth} LIMIT 1)"
        );
        outbox.sql.execute(&sql, &[]).await.unwrap();
    }
    let hours_ago = |hours: i64| -> Timestamp { Timestamp::from_second(1_000_000_000).unwrap().max(now_minus(hours)) };
    for (filter, expected) in [
        (ALL, 5),
        (DeadLetterFilter { endpoint_id: Some(ci), ..ALL }, 4),
        (DeadLetterFilter { aggregate_id: Some("repo-1".into()), ..ALL }, 2),
        (DeadLetterFilter { reason: Some(DeadLetterReason::MaxAge), ..ALL }, 1),
        (DeadLetterFilter { since: Some(hours_ago(1)), ..ALL }, 3),
        (DeadLetterFilter { until: Some(hours_ago(1)), ..ALL }, 2),
        (DeadLetterFilter { since: Some(hours_ago(4)), until: Some(hours_ago(2)), ..ALL }, 1),
        (DeadLetterFilter { endpoint_id: Some(ci), reason: Some(DeadLetterReason::CrashedWorker), ..ALL }, 0),
    ] {
        let job = create_replay(&outbox.database, &of(filter.clone()), None).await.unwrap();
        assert_eq!(job.items_total, expected, "{filter:?}");
        let job = run_to_completion(&outbox, &job).await;
        assert_eq!((job.items_done, job.skipped.values().sum::<i64>()), (expected, 0), "{filter:?}");
        // Back to where they were.
        outbox.sql.execute("UPDATE outbox_dlq SET state = 'dead'", &[]).await.unwrap();
    }
}

/// By the clock of the database, which on the machine of a test is that of the test.
fn now_minus(hours: i64) -> Timestamp {
    let since_1970 = std::time::UNIX_EPOCH.elapsed().unwrap();
    Timestamp::from_second(i64::try_from(since_1970.as_secs()).unwrap() - hours * 3_600 - 600).unwrap()
}

#[tokio::test]
async fn replay_job_does_not_repeat_a_delivery_that_dies_again() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 1, 2).await;
    let job = create_replay(&outbox.database, &one_by_one(), None).await.unwrap();
    step_once(&outbox, &job).await;
    dead_letter_all(&outbox).await;
    outbox.record_without_wake("repo-0", b"late 1").await;
    dead_letter_all(&outbox).await;
    let job = run_to_completion(&outbox, &job).await;
    assert_eq!((job.items_total, job.items_done), (2, 2));
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE state = 'dead'").await, 2);
}

/// The first letter of all, written by somebody who ends only after the job was made. Another transaction lasts for longer still
/// and has nothing to do with dead letters.
#[tokio::test]
async fn replay_job_includes_a_dead_letter_that_commits_late() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 2, 2).await;
    let first = "(SELECT delivery_id FROM outbox_dlq ORDER BY event_created_at LIMIT 1)";
    let replayed = format!("UPDATE outbox_dlq SET state = 'replaying' WHERE delivery_id = {first}");
    outbox.sql.execute(&replayed, &[]).await.unwrap();
    let (foreign, recorder) = (outbox.test_database.client().await, outbox.test_database.client().await);
    foreign.batch_execute("BEGIN; SELECT pg_current_xact_id()").await.unwrap();
    let dies =
        format!("UPDATE outbox_dlq SET state = 'dead', failed_at = clock_timestamp() WHERE delivery_id = {first}");
    recorder.batch_execute(&format!("BEGIN; {dies}")).await.unwrap();
    let job = create_replay(&outbox.database, &of(ALL), None).await.unwrap();
    assert_eq!(job.items_total, 3);
    for _ in 0..3 {
        assert!(matches!(
            step_once(&outbox, &job).await,
            Stepped::Did { done: 0, ended: false, .. } | Stepped::Nothing { .. }
        ));
    }
    recorder.batch_execute("COMMIT").await.unwrap();
    let job = run_to_completion(&outbox, &job).await;
    assert_eq!((job.items_total, job.items_done, job.skipped.values().sum::<i64>()), (4, 4, 0));
    foreign.batch_execute("COMMIT").await.unwrap();
}

/// Whoever records an event while an endpoint is being added does not see it, and may be the youngest of all who are at work.
#[tokio::test]
async fn backfill_waits_for_transactions_begun_during_its_creation() {
    let outbox = Outbox::for_backfills().await;
    let (holder, recorder) = (outbox.test_database.client().await, outbox.test_database.client().await);
    holder.batch_execute("BEGIN; SELECT FROM outbox_retention FOR UPDATE").await.unwrap();
    let database = outbox.database.clone();
    let adding = tokio::spawn(async move {
        add_with_backfill(
            &database,
            "ci",
            "https://ci.example.com/",
            &Backfill { since: Timestamp::UNIX_EPOCH, rate: 100_000 },
        )
        .await
    });
    let waits =
        "SELECT count(*) = 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()";
    outbox.until(waits).await;
    recorder.batch_execute("BEGIN; SELECT outbox_enqueue('Happened', 'a', '{}')").await.unwrap();
    holder.batch_execute("COMMIT").await.unwrap();
    let (_, job) = adding.await.unwrap().unwrap();
    for _ in 0..3 {
        assert!(matches!(step_once(&outbox, &job).await, Stepped::Did { ended: false, .. } | Stepped::Nothing { .. }));
    }
    recorder.batch_execute("COMMIT").await.unwrap();
    assert_eq!(run_to_completion(&outbox, &job).await.items_done, 1);
}

#[tokio::test]
async fn outdated_dead_letters_are_skipped_and_counted() {
    let outbox = Outbox::new().await;
    outbox.endpoint("ci", "http://127.0.0.1:9/", "").await;
    outbox.record_without_wake("repo", b"main 1").await;
    outbox.record_without_wake("repo", b"topic 1").await;
    dead_letter_all(&outbox).await;
    outbox.record_without_wake("repo", b"main 2").await;
    let job = create_replay(&outbox.database, &of(ALL), None).await.unwrap();
    let job = run_to_completion(&outbox, &job).await;
    assert_eq!((job.items_done, job.skipped), (1, BTreeMap::from([("outdated".to_owned(), 1)])));
    let anyway = NewReplay { anyway: true, ..of(ALL) };
    let job = create_replay(&outbox.database, &anyway, None).await.unwrap();
    let job = run_to_completion(&outbox, &job).await;
    assert_eq!((job.items_done, job.skipped.values().sum::<i64>()), (1, 0));
}

#[tokio::test]
async fn cancelled_job_resumes_at_its_position() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 1, 4).await;
    let job = create_replay(&outbox.database, &one_by_one(), None).await.unwrap();
    step_once(&outbox, &job).await;
    let JobOutcome::Done(cancelled) = cancel(&outbox.database, job.job_id).await.unwrap() else { panic!() };
    assert_eq!((cancelled.state, cancelled.items_done), (JobState::Cancelled, 1));
    assert!(matches!(cancel(&outbox.database, job.job_id).await.unwrap(), JobOutcome::AlreadySo(_)));
    assert!(matches!(step_once(&outbox, &job).await, Stepped::Nothing { due_in: None }));
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE state = 'dead'").await, 3);
    assert_eq!(list(&outbox.database, JobGroup::Sending, Some(JobState::Running), 10, None).await.unwrap().len(), 0);

    assert!(matches!(resume(&outbox.database, job.job_id).await.unwrap(), JobOutcome::Done(_)));
    let job = run_to_completion(&outbox, &job).await;
    assert_eq!((job.state, job.items_done), (JobState::Done, 4));
    assert!(matches!(resume(&outbox.database, job.job_id).await.unwrap(), JobOutcome::AlreadySo(_)));
    assert!(matches!(cancel(&outbox.database, Uuid::new_v4()).await.unwrap(), JobOutcome::Unknown));
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE replays = 1").await, 4);
}

#[tokio::test]
async fn job_rate_limit_holds_across_nodes() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 1, 30).await;
    let slow = NewReplay { rate: 10, ..of(ALL) };
    let job = create_replay(&outbox.database, &slow, None).await.unwrap();
    let nodes = [service(&outbox, "one"), service(&outbox, "two")];
    outbox.until("SELECT items_done >= 25 FROM outbox_jobs").await;
    cancel(&outbox.database, job.job_id).await.unwrap();
    for (stop, running) in nodes {
        stop.cancel();
        running.await.unwrap();
    }
    // The times at which they were enqueued: within no second more than a second's share, and what one second has saved.
    let most = outbox
        .count(
            "SELECT max(n) FROM (SELECT count(*) OVER (ORDER BY created_at RANGE BETWEEN CURRENT ROW AND '1 second' FOLLOWING) AS n
                                   FROM outbox_deliveries WHERE replay) AS w",
        )
        .await;
    assert!(most <= 21, "{most} within a second at 10 a second");
    let took = outbox
        .count("SELECT (extract(epoch FROM max(created_at) - min(created_at)) * 1000)::bigint FROM outbox_deliveries WHERE replay")
        .await;
    assert!(took >= 1_300, "25 items at 10 a second, one second of them saved: {took} ms");
}

#[tokio::test]
async fn repeated_step_failures_fail_the_job_until_it_is_resumed() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 1, 1).await;
    let job = create_replay(&outbox.database, &of(ALL), None).await.unwrap();
    outbox
        .sql
        .batch_execute(
            "CREATE FUNCTION broken() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'it is broken'; END $$;
             CREATE TRIGGER broken BEFORE INSERT ON outbox_deliveries FOR EACH ROW EXECUTE FUNCTION broken()",
        )
        .await
        .unwrap();
    let mut failures = 0;
    loop {
        let Stepped::Failed { error, given_up, .. } = step_once(&outbox, &job).await else { panic!() };
        failures += 1;
        assert!(error.contains("it is broken"), "{error}");
        if given_up {
            break;
        }
        let job = now(&outbox, &job).await;
        assert!(job.next_at > job.updated_at, "it waits before it tries again");
        outbox.sql.execute("UPDATE outbox_jobs SET next_at = now()", &[]).await.unwrap();
    }
    let failed = now(&outbox, &job).await;
    assert_eq!((failures, failed.state, failed.items_done), (9, JobState::Failed, 0));
    assert!(failed.last_error.unwrap().contains("it is broken"));
    outbox.sql.batch_execute("DROP TRIGGER broken ON outbox_deliveries").await.unwrap();
    resume(&outbox.database, job.job_id).await.unwrap();
    assert_eq!(run_to_completion(&outbox, &job).await.items_done, 1);
}

#[tokio::test]
async fn replay_with_a_new_id_replaces_the_dead_letter() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(500)], MockResponse::status(200)).await;
    outbox.endpoint("ci", &receiver.url("/"), "max_attempts = 1").await;
    outbox.record_event("repo", "main 1").await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_dlq").await;
    let old: Uuid = outbox.sql.query_one("SELECT delivery_id FROM outbox_dlq", &[]).await.unwrap().get(0);
    let job = create_replay(&outbox.database, &NewReplay { new_ids: true, ..of(ALL) }, None).await.unwrap();
    run_to_completion(&outbox, &job).await;
    outbox.wake.wake();
    outbox.until("SELECT count(*) = 1 FROM outbox_dlq WHERE state = 'delivered'").await;
    worker.stop().await;
    let new: Uuid = outbox
        .sql
        .query_one("SELECT replaced_by FROM outbox_dlq WHERE delivery_id = $1", &[&old])
        .await
        .unwrap()
        .get(0);
    let requests = receiver.requests();
    let ids: Vec<_> = requests.iter().map(|request| request.header("x-webhook-id").unwrap().to_owned()).collect();
    assert_eq!(ids, [old.to_string(), new.to_string()]);
    assert_eq!(requests[0].body, requests[1].body);
    assert_eq!(outbox.states().await, [("failed".to_owned(), 1), ("published".to_owned(), 1)]);
    let again = replay(&outbox.database, old, &ReplaySettings { subject_of: None, new_id: true }).await.unwrap();
    assert_eq!(again, Replayed::AlreadyReplaced { by: Some(new) });
}

#[tokio::test]
async fn replay_with_a_new_id_unblocks_the_lane_in_order() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::with_responses([MockResponse::status(500)], MockResponse::status(200)).await;
    outbox.endpoint("ci", &receiver.url("/"), "max_attempts = 1, on_dead = 'block'").await;
    outbox.record_event("repo", "main 1").await;
    outbox.record_event("repo", "main 2").await;
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_dlq").await;
    let old: Uuid = outbox.sql.query_one("SELECT delivery_id FROM outbox_dlq", &[]).await.unwrap().get(0);
    let how = ReplaySettings { subject_of: None, new_id: true };
    let Replayed::Revived { delivery_id } = replay(&outbox.database, old, &how).await.unwrap() else { panic!() };
    outbox.wake.wake();
    surehook_testkit::eventually(DEADLINE, async || (receiver.requests().len() == 3).then_some(())).await;
    outbox.drained().await;
    worker.stop().await;
    let bodies: Vec<_> = receiver.requests().iter().map(|r| String::from_utf8(r.body.to_vec()).unwrap()).collect();
    assert_eq!(bodies, ["main 1", "main 1", "main 2"]);
    assert_eq!(receiver.requests()[1].header("x-webhook-id"), Some(delivery_id.to_string().as_str()));
}

#[tokio::test]
async fn replay_step_reads_dead_letters_by_index() {
    let outbox = Outbox::new().await;
    dead_letters(&outbox, "http://127.0.0.1:9/", 1, 1).await;
    outbox
        .sql
        .batch_execute(
            "INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name,
                    webhook_name, format, headers, body, reason, attempts, lane_id, seq, event_created_at, failed_at, updated_at)
             SELECT gen_random_uuid(), endpoint_id, endpoint_name, url, ordering_key, gen_random_uuid(), event_type, aggregate_id, aggregate_name,
                    webhook_name, format, headers, body, reason, attempts, lane_id, n, event_created_at + n * interval '1 ms', failed_at, updated_at
               FROM outbox_dlq, generate_series(2, 5000) AS n;
             ANALYZE outbox_dlq",
        )
        .await
        .unwrap();
    let job = create_replay(&outbox.database, &one_by_one(), None).await.unwrap();
    // A session counts its scans for all to see when it ends: those so far, then those of the steps. A pooler would keep it.
    outbox.database.close().await;
    outbox.sql.batch_execute("SELECT pg_stat_force_next_flush()").await.unwrap();
    let others = "FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
    outbox.sql.batch_execute(&format!("SELECT pg_terminate_backend(pid) {others}")).await.unwrap();
    outbox.until(&format!("SELECT count(*) = 0 {others}")).await;
    let before = scans(&outbox).await;
    let database = surehook_outbox::Database::connect(outbox.test_database.url(), "outbox-test", 1).unwrap();
    for _ in 0..5 {
        make_due(&outbox).await;
        let stepped = step(&database, Some(job.job_id), subject_of, "test", None).await.unwrap();
        assert!(matches!(stepped, Stepped::Did { done: 1, .. }));
    }
    database.close().await;
    surehook_testkit::eventually(DEADLINE, async || (scans(&outbox).await.1 >= before.1 + 5).then_some(())).await;
    assert_eq!(scans(&outbox).await.0, before.0, "no step reads the whole table");
}

/// Sequential scans of the dead letters, and scans of the index of their order.
async fn scans(outbox: &Outbox) -> (i64, i64) {
    let row = outbox
        .sql
        .query_one(
            "SELECT (SELECT seq_scan FROM pg_stat_user_tables WHERE relname = 'outbox_dlq'),
                    (SELECT idx_scan FROM pg_stat_user_indexes WHERE indexrelname = 'outbox_dlq_in_order')",
            &[],
        )
        .await
        .unwrap();
    (row.get(0), row.get(1))
}
