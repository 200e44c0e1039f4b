//! Which payloads a purge erases, what it waits for, and how it continues.

use surehook_outbox::Database;
use surehook_outbox::store::endpoints;
use surehook_outbox::store::installation::encryption::{IfUnreadable, Rekey};
use surehook_outbox::store::jobs::{self, Job, JobOutcome, JobState, Stepped, purges};
use surehook_outbox::store::operate::{ReplaySettings, Replayed, redeliver};
use surehook_runtime::{ConnectionSettings, MasterKeys};
use surehook_testkit::eventually;
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

use crate::common::{DEADLINE, Outbox};

const OF_ACME: &str = "owner = 'acme', aggregate_group = 'acme'";
const KEPT_PAYLOADS: &str = "SELECT count(*) FROM outbox_events WHERE payload <> ''";

async fn start(outbox: &Outbox, endpoint_id: Uuid) -> Uuid {
    endpoints::remove(&outbox.database, &endpoint_id.to_string()).await.unwrap();
    purges::start(&outbox.database, endpoint_id).await.unwrap().job_id
}

async fn start_for_acme(outbox: &Outbox) -> Uuid {
    purges::start_for_owner(&outbox.database, "acme").await.unwrap().job_id
}

async fn step(outbox: &Outbox, only: Option<Uuid>) -> Stepped {
    jobs::step(&outbox.database, only, |_, _| None, "test", None).await.unwrap()
}

/// Runs steps until the purge meets a condition.
async fn run_until(outbox: &Outbox, job_id: Uuid, is_met: impl Fn(&Job) -> bool) -> Job {
    eventually(DEADLINE, async || {
        step(outbox, Some(job_id)).await;
        let purge = jobs::find(&outbox.database, job_id).await.unwrap().unwrap();
        is_met(&purge).then_some(purge)
    })
    .await
}

/// Returns the numbers of erased, shared and needed payloads.
async fn finish(outbox: &Outbox, job_id: Uuid) -> [i64; 3] {
    let purge = run_until(outbox, job_id, |purge| purge.state == JobState::Done || purge.failures > 0).await;
    assert_eq!(purge.last_error, None);
    let kept = |reason: &str| purge.skipped.get(reason).copied().unwrap_or(0);
    let counts = [purge.items_done, kept("sent_to_another_owner"), kept("awaited_by_another_endpoint")];
    assert_eq!(purge.items_total, counts.iter().sum::<i64>());
    counts
}

async fn until_waiting_for(outbox: &Outbox, job_id: Uuid, text: &str) {
    let waits = |purge: &Job| purge.waiting_for.as_ref().is_some_and(|obstacle| obstacle.contains(text));
    let purge = run_until(outbox, job_id, |purge| waits(purge) || purge.state == JobState::Done).await;
    assert_eq!(purge.state, JobState::Running, "it has not waited for {text}");
}

async fn execute(outbox: &Outbox, sql: &str) {
    outbox.sql.batch_execute(sql).await.unwrap();
}

#[tokio::test]
async fn a_payload_stays_if_another_owner_has_it_or_another_endpoint_waits_for_it() {
    const ERASED: [i64; 3] = [1, 0, 0];
    const SHARED: [i64; 3] = [0, 1, 0];
    const NEEDED: [i64; 3] = [0, 0, 1];
    let outbox = Outbox::new().await;
    let (accepting, rejecting) = (Receiver::accepting().await, Receiver::start(|_| MockResponse::status(500)).await);
    // The name of a case, and the other endpoint that selects its event.
    let cases = [
        ("same-owner", &accepting, "owner = 'acme'", ERASED),
        ("same-owner-paused", &accepting, "owner = 'acme', state = 'paused'", NEEDED),
        ("same-owner-dead-letter", &rejecting, "owner = 'acme', max_attempts = 1", NEEDED),
        ("other-owner", &accepting, "owner = 'globex'", SHARED),
        ("other-owner-disabled", &accepting, "owner = 'globex', state = 'paused', disabled_at = now()", NEEDED),
        ("other-owner-other-type", &accepting, "owner = 'globex', event_types = '{Other}'", ERASED),
        ("no-owner", &accepting, "owner = NULL", SHARED),
    ];
    let mut purged = Vec::new();
    for (case, receiver, settings, _) in cases {
        let scope = format!("aggregate_id = '{case}'");
        purged.push(outbox.endpoint(case, &accepting.url("/"), &format!("{scope}, owner = 'acme'")).await);
        outbox.endpoint(&format!("{case}-2"), &receiver.url("/"), &format!("{scope}, {settings}")).await;
        outbox.record_without_wake(case, b"data").await;
    }
    let worker = outbox.worker();
    outbox.until("SELECT count(*) = 1 FROM outbox_lanes WHERE ready_at IS NOT NULL").await;
    worker.stop().await;
    for ((case, _, _, expected), endpoint_id) in cases.into_iter().zip(&purged) {
        assert_eq!(finish(&outbox, start(&outbox, *endpoint_id).await).await, expected, "{case}");
        let kept = outbox.count(&format!("{KEPT_PAYLOADS} AND aggregate_id = '{case}'")).await;
        assert_eq!(kept, 1 - expected[0], "{case}");
    }

    let of_sibling = "SELECT delivery_id FROM outbox_deliveries JOIN outbox_lanes USING (lane_id) JOIN endpoints AS e USING (endpoint_id)
                       WHERE e.name = 'same-owner-2'";
    let delivery_id = outbox.sql.query_one(of_sibling, &[]).await.unwrap().get(0);
    let redelivered = redeliver(&outbox.database, delivery_id, &ReplaySettings::default()).await.unwrap();
    assert_eq!(redelivered, Replayed::BodyMissing);

    // A second purge erases what is no longer needed, also in the other endpoint's dead letter.
    execute(&outbox, "UPDATE outbox_dlq SET state = 'dismissed'").await;
    assert_eq!(finish(&outbox, start(&outbox, purged[2]).await).await, ERASED);
    assert_eq!(outbox.count("SELECT count(body) FROM outbox_dlq").await, 0);
}

#[tokio::test]
async fn unsent_events_are_erased_only_in_the_limited_scope_of_an_owned_endpoint() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let listed = r#"owner = 'acme', aggregate_group = '(multiple)', scopes = '[{"aggregate_id": "listed"}]'"#;
    for aggregate in ["acme/1", "acme/2", "acme-ltd/1", "single", "listed"] {
        outbox.record_without_wake(aggregate, b"data").await;
    }
    for (settings, erased) in [
        ("owner = 'acme'", 0),
        ("aggregate_group = 'acme'", 0),
        ("owner = 'acme', aggregate_group = 'acme', event_types = '{Other}'", 0),
        (OF_ACME, 2),
        ("owner = 'acme', aggregate_id = 'single'", 1),
        (listed, 1),
    ] {
        let endpoint_id = outbox.endpoint("acme", &receiver.url("/"), settings).await;
        assert_eq!(finish(&outbox, start(&outbox, endpoint_id).await).await, [erased, 0, 0], "{settings}");
    }
    assert_eq!(outbox.count(&format!("{KEPT_PAYLOADS} AND aggregate_id = 'acme-ltd/1'")).await, 1);
}

#[tokio::test]
async fn a_long_history_is_erased_in_steps_that_survive_a_cancellation_and_a_failure() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let endpoint_id = outbox.endpoint("acme", &receiver.url("/"), OF_ACME).await;
    // Pages end within a lane, and all dead letters have the same time.
    let history = "
        SELECT outbox_enqueue('Paid', 'acme/' || n % 3, 'data') FROM generate_series(1, 450) AS n;
        INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, error, response_body, started_at, duration_ms, created_at)
        SELECT lane_id, seq, attempt, delivery_id, 'strike', 'data', 'data', now(), 1, now()
          FROM outbox_deliveries, generate_series(1, 3) AS attempt;
        INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id,
                                aggregate_name, webhook_name, format, headers, body, reason, attempts, lane_id, seq,
                                event_created_at, failed_at, updated_at)
        SELECT delivery_id, endpoint_id, 'acme', 'http://127.0.0.1/data', ordering_key, event_id, 'Paid', aggregate_id,
               aggregate_id, webhook_name, 'native', '{}', 'data', 'max_attempts', 3, lane_id, seq, event_created_at, now(), now()
          FROM outbox_deliveries JOIN outbox_lanes USING (lane_id)";
    execute(&outbox, history).await;
    execute(&outbox, "UPDATE endpoints SET state = 'removed'").await;
    execute(&outbox, "SELECT outbox_enqueue('Paid', 'acme/unsent', 'data') FROM generate_series(1, 2100)").await;
    let job_id = start(&outbox, endpoint_id).await;

    assert_eq!(run_until(&outbox, job_id, |purge| purge.items_done > 0).await.items_done, 200);
    assert!(matches!(jobs::cancel(&outbox.database, job_id).await.unwrap(), JobOutcome::Done(_)));
    assert!(matches!(step(&outbox, None).await, Stepped::Nothing { .. }));
    assert!(matches!(jobs::resume(&outbox.database, job_id).await.unwrap(), JobOutcome::Done(_)));

    // A worker of the previous release expects no purge in this table.
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_jobs").await, 0);

    let break_steps = "ALTER TABLE outbox_events ADD CONSTRAINT broken CHECK (NOT is_erased) NOT VALID;
                       UPDATE outbox_purges SET failures = 8";
    execute(&outbox, break_steps).await;
    let failed = run_until(&outbox, job_id, |purge| purge.state == JobState::Failed).await;
    assert!(failed.last_error.unwrap().contains("broken"));
    execute(&outbox, "ALTER TABLE outbox_events DROP CONSTRAINT broken").await;
    assert!(matches!(jobs::resume(&outbox.database, job_id).await.unwrap(), JobOutcome::Done(_)));

    assert_eq!(finish(&outbox, job_id).await, [2550, 0, 0]);
    assert_eq!(outbox.count(KEPT_PAYLOADS).await, 0);
    let attempts = "SELECT count(*) FROM outbox_attempts WHERE response_body IS NULL AND error = 'erased'";
    assert_eq!(outbox.count(attempts).await, 1350);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_dlq WHERE body IS NULL AND url !~ 'data'").await, 450);
}

#[tokio::test]
async fn a_purge_waits_for_whatever_could_add_or_send_a_payload() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let endpoint_id = outbox.endpoint("acme", &receiver.url("/"), OF_ACME).await;
    let producer = outbox.test_database.client().await;
    let produce = "BEGIN; SELECT outbox_enqueue('Paid', 'acme/1', '1'); SELECT outbox_publish('Paid', 'acme/2', '2')";
    producer.batch_execute(produce).await.unwrap();
    let job_id = start(&outbox, endpoint_id).await;
    until_waiting_for(&outbox, job_id, "transaction that began before").await;

    producer.batch_execute("COMMIT").await.unwrap();
    until_waiting_for(&outbox, job_id, "published events").await;

    let _worker = outbox.worker();
    assert_eq!(finish(&outbox, job_id).await, [2, 0, 0]);
    assert!(receiver.requests().is_empty());
}

#[tokio::test]
async fn a_purge_keeps_the_events_that_are_published_after_it_began() {
    for is_of_owner in [false, true] {
        let outbox = Outbox::new().await;
        let receiver = Receiver::accepting().await;
        let endpoint_id = outbox.endpoint("acme", &receiver.url("/"), &format!("{OF_ACME}, state = 'removed'")).await;
        // The published events are still staged when the later ones join them.
        let produce = "SELECT outbox_enqueue('Paid', 'acme/WHEN', '1'), outbox_publish('Paid', 'acme/WHEN', '2'),
                              outbox_publish('Paid', 'acme/WHEN', '3', gen_random_uuid())";
        execute(&outbox, &produce.replace("WHEN", "earlier")).await;
        let job_id = if is_of_owner { start_for_acme(&outbox).await } else { start(&outbox, endpoint_id).await };
        execute(&outbox, &produce.replace("WHEN", "later")).await;

        let _worker = outbox.worker();
        outbox.until("SELECT count(*) = 0 FROM outbox_staged_events").await;
        assert_eq!(finish(&outbox, job_id).await, [3, 0, 0]);
        assert_eq!(outbox.count(&format!("{KEPT_PAYLOADS} AND aggregate_id = 'acme/later'")).await, 3);
    }
}

#[tokio::test]
async fn the_last_purge_of_an_owners_endpoints_erases_its_events_and_a_wrong_scope_does_not() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let url = receiver.url("/");
    let stranger = outbox.endpoint("globex", &url, "owner = 'globex', aggregate_group = 'acme'").await;
    let active = outbox.endpoint("active", &url, &format!("{OF_ACME}, event_types = '{{Paid}}'")).await;
    execute(&outbox, "SELECT outbox_enqueue('Unselected', 'acme/1', 'data')").await;
    assert_eq!(finish(&outbox, start(&outbox, stranger).await).await, [0, 1, 0]);

    let disabled = outbox.endpoint("off", &url, &format!("{OF_ACME}, state = 'paused', disabled_at = now()")).await;
    execute(&outbox, "SELECT outbox_enqueue('Paid', 'acme/1', 'data')").await;
    assert_eq!(finish(&outbox, start(&outbox, active).await).await, [0, 0, 1]);
    assert_eq!(finish(&outbox, start(&outbox, disabled).await).await, [2, 0, 0]);
}

#[tokio::test]
async fn an_owner_without_endpoints_is_erased_and_an_awaited_event_follows() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("team", &receiver.url("/"), "event_types = '{Awaited}', state = 'paused'").await;
    // A page ends among events of the same time. The last name is too long for an index entry.
    let history = "
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, created_at)
        SELECT gen_random_uuid(), 'Paid', n, 'acme/' || n, n, 'data', now() FROM generate_series(1, 250) AS n;
        SELECT outbox_enqueue('Awaited', 'acme/1', 'awaited');
        SELECT outbox_enqueue(type, 'acme/app', 'kept') FROM unnest('{RepositoryPushed,surehook.relay.gitea.issues}'::text[]) AS type;
        SELECT outbox_enqueue('Paid', name, 'kept') FROM unnest('{acme,Acme/1,acme-2/1,globex/acme/1}'::text[]) AS name;
        INSERT INTO outbox_events (event_id, event_type, aggregate_id, aggregate_name, ordering_key, payload, created_at)
        SELECT gen_random_uuid(), 'Paid', 'acme/1', string_agg(md5(n::text), '') || '/1', '', 'kept', now()
          FROM generate_series(1, 300) AS n";
    execute(&outbox, history).await;
    let job_id = start_for_acme(&outbox).await;
    until_waiting_for(&outbox, job_id, "endpoint team").await;
    assert_eq!(outbox.count(KEPT_PAYLOADS).await, 8);
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_purges WHERE awaited_by = 'team'").await, 1);

    execute(&outbox, "UPDATE endpoints SET state = 'active'").await;
    let _worker = outbox.worker();
    assert_eq!(finish(&outbox, job_id).await, [251, 0, 0]);
    assert_eq!(receiver.requests()[0].text(), "awaited");
    assert_eq!(outbox.count("SELECT count(*) FROM outbox_events WHERE payload = 'kept'").await, 7);
}

#[tokio::test]
async fn removal_erases_the_path_of_a_slack_url_however_it_looks() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    outbox.endpoint("chat", &receiver.url("/services/T1/B2/secret"), "format = 'slack'").await;
    endpoints::remove(&outbox.database, "chat").await.unwrap();
    let stored: String = outbox.sql.query_one("SELECT url FROM endpoints", &[]).await.unwrap().get(0);
    assert_eq!(stored, receiver.url("/***"));
}

/// The database itself erases the credentials, whichever statement removes the endpoint.
#[tokio::test]
async fn a_removed_endpoint_has_no_ciphertext_and_survives_changes_of_the_key() {
    let outbox = Outbox::new().await;
    let receiver = Receiver::accepting().await;
    let (key_id, key) = MasterKeys::generate().unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), secrecy::ExposeSecret::expose_secret(&key)).unwrap();
    let settings = ConnectionSettings::parse(outbox.test_database.url()).unwrap();
    let settings = settings.with_master_keys(MasterKeys::read(file.path()).unwrap());
    let with_key = Database::connect_with(surehook_outbox::Pooler::None, settings, "test", 1).unwrap();
    let rekey = async |key_id: Option<&str>| {
        let mut session = with_key.session().await.unwrap();
        let transaction = session.transaction().await.unwrap();
        Rekey::begin(&transaction, key_id, IfUnreadable::Fail).await.unwrap();
        transaction.commit().await.unwrap();
    };
    let template = r#"format = 'template', routing = '{"template": {"path": "/token/{{ after }}"}}'"#;
    let endpoint_id = outbox.endpoint("ci", &receiver.url("/"), template).await;
    let with_credentials =
        "SELECT count(*) FROM endpoints WHERE num_nonnulls(secret, ciphertext, template_secrets, routing) > 0";
    rekey(Some(&key_id)).await;
    assert_eq!(outbox.count(with_credentials).await, 1);

    execute(&outbox, "UPDATE endpoints SET state = 'removed'").await;
    for key_id in [Some(key_id.as_str()), None, Some(key_id.as_str())] {
        assert_eq!(outbox.count(with_credentials).await, 0);
        endpoints::find(&outbox.database, &endpoint_id.to_string()).await.unwrap();
        rekey(key_id).await;
    }
    assert_eq!(outbox.count(with_credentials).await, 0);
}
