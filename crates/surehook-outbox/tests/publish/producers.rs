//! The producer's side: no waits, no aborts, unchanged values and clear errors.

use serde_json::{Value, json};
use surehook_outbox::Event;
use uuid::Uuid;

use super::{bodies, client_after, outbox_with_receiver, publish};

#[tokio::test]
async fn json_values_arrive_unchanged() {
    let (outbox, receiver) = outbox_with_receiver().await;
    let value = json!({ "path": "C:\\new\\x41\\101", "text": "\"é\n😀'", "nested": [null, true, {}, -1.5] });
    let text = value.to_string();
    let literal = format!("SELECT outbox_publish('Happened', 'a', '{}')", text.replace('\'', "''"));
    outbox.sql.batch_execute(&literal).await.unwrap();
    let mut session = outbox.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    surehook_outbox::publish(&transaction, &Event::new("Happened", "a", &value).unwrap()).await.unwrap();
    transaction.commit().await.unwrap();
    let scalars = ["123456789012345678901234567890.10", r#""\\x00""#, "null"];
    for scalar in scalars {
        publish(&outbox.sql, "a", scalar).await;
    }
    let _worker = outbox.worker();
    let bodies = bodies(&receiver, 5).await;
    for body in &bodies[..2] {
        assert_eq!(serde_json::from_str::<Value>(body).unwrap(), value);
    }
    assert_eq!(bodies[2..], scalars);
}

#[tokio::test]
async fn json_text_arrives_byte_for_byte() {
    let (outbox, receiver) = outbox_with_receiver().await;
    // As `jsonb`, these 800 kB would be 1.2 MB.
    let compact = format!("[{}1]", "1,".repeat(400_000));
    let texts = [r#"{"log": "a\u0000b"}"#, "{\"zz\":1e2, \"a\":\"\\u00e9é\",\n\"a\":1.50} ", r#""text""#, &compact];

    let mut session = outbox.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    for text in texts {
        surehook_outbox::publish(&transaction, &Event::from_json("Happened", "a", text)).await.unwrap();
    }
    transaction.commit().await.unwrap();
    let _worker = outbox.worker();
    assert!(bodies(&receiver, texts.len()).await == texts);
}

#[tokio::test]
async fn invalid_json_text_is_rejected_and_no_call_affects_the_next() {
    let (outbox, receiver) = outbox_with_receiver().await;
    outbox.sql.batch_execute("BEGIN; SAVEPOINT start").await.unwrap();
    for (payload, state) in
        [("'{'", "22P02"), ("''", "22P02"), ("NULL", "22023"), ("'1' || repeat(' ', 1048576)", "54000")]
    {
        let call = format!("SELECT outbox_publish_json('T', 'a', {payload})");
        let error = outbox.sql.batch_execute(&call).await.unwrap_err();
        assert_eq!(error.code().unwrap().code(), state, "{payload}");
        outbox.sql.batch_execute("ROLLBACK TO start").await.unwrap();
    }

    let calls = r#"SELECT outbox_publish('T', 'a', '"1"'); SELECT outbox_publish_json('T', 'a', '2');
                   SELECT outbox_publish('T', 'a', '"3"'); COMMIT"#;
    outbox.sql.batch_execute(calls).await.unwrap();
    let _worker = outbox.worker();
    assert_eq!(bodies(&receiver, 3).await, [r#""1""#, "2", r#""3""#]);
}

#[tokio::test]
async fn opposite_orders_neither_wait_nor_abort_at_any_isolation_level() {
    let (outbox, receiver) = outbox_with_receiver().await;
    let _worker = outbox.worker();
    for (round, level) in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"].into_iter().enumerate() {
        let begin = format!("SET lock_timeout = '10s'; BEGIN ISOLATION LEVEL {level}; SELECT 1");
        let (one, two) = (client_after(&outbox, &begin).await, client_after(&outbox, &begin).await);
        // The worker changes the lane after both snapshots were taken.
        publish(&outbox.sql, "a", "0").await;
        receiver.wait_for(5 * round + 1).await;
        for (client, aggregate) in [(&one, "a"), (&two, "b"), (&one, "b"), (&two, "a")] {
            let sql = "SELECT outbox_publish('Happened', $1, '1', idempotency_key => gen_random_uuid()::text)";
            client.execute(sql, &[&aggregate]).await.unwrap();
        }
        // No producer writes to this index, so a lock on it conflicts with none.
        let predicate_locks = "SELECT FROM pg_locks WHERE mode = 'SIReadLock' AND pid = pg_backend_pid()
                                  AND relation <> 'outbox_idempotency_keys_unscoped'::regclass";
        assert!(one.query(predicate_locks, &[]).await.unwrap().is_empty());
        two.batch_execute("COMMIT").await.unwrap();
        one.batch_execute("COMMIT").await.unwrap();
        receiver.wait_for(5 * round + 5).await;
    }
}

#[tokio::test]
async fn invalid_arguments_are_rejected_and_the_limits_themselves_are_delivered() {
    let (outbox, receiver) = outbox_with_receiver().await;
    for (arguments, state, words) in [
        ("NULL, 'a', '1'", "22023", "event_type"),
        ("repeat('é', 101), 'a', '1'", "22023", "event_type"),
        ("'T', '', '1'", "22023", "aggregate_id"),
        ("'T', repeat('a', 501), '1'", "22023", "aggregate_id"),
        ("'T', 'a', NULL", "22023", "payload"),
        ("'T', 'a', '1', ordering_key => repeat('a', 501)", "22023", "ordering_key"),
        ("'T', 'a', '1', idempotency_key => ''", "22023", "idempotency_key"),
        ("'T', 'a', '1', aggregate_name => repeat('a', 501)", "22023", "aggregate_name"),
        ("'T', 'a', to_jsonb(repeat('a', 1048575))", "54000", "1048577 bytes of JSON text; the limit is 1048576"),
    ] {
        let error = outbox.sql.batch_execute(&format!("SELECT outbox_publish({arguments})")).await.unwrap_err();
        let error = error.as_db_error().unwrap();
        assert!(error.code().code() == state && error.message().contains(words), "{arguments}: {error}");
    }
    let largest =
        "SELECT outbox_publish(repeat('T', 200), long, to_jsonb(repeat('a', 1048574)), NULL, long, NULL, long)
                     FROM repeat('a', 500) AS long, generate_series(1, 9)";
    outbox.sql.batch_execute(largest).await.unwrap();
    let _worker = outbox.worker();
    assert!(bodies(&receiver, 9).await.iter().all(|body| body.len() == 1 << 20));
    assert_eq!(outbox.count("SELECT count(DISTINCT created_at) FROM outbox_events").await, 2, "8 MiB per batch");
}

#[tokio::test]
async fn idempotency_keys_are_shared_with_enqueue() {
    let (outbox, receiver) = outbox_with_receiver().await;
    let call = async |function: &str, body: &str, key: &str| -> Uuid {
        let sql = format!("SELECT outbox_{function}('Happened', 'a', '{body}', idempotency_key => '{key}')");
        outbox.sql.query_one(&sql, &[]).await.unwrap().get(0)
    };
    assert_eq!(call("enqueue", "1", "one").await, call("publish", "-1", "one").await);
    client_after(&outbox, "BEGIN; SELECT outbox_publish('Happened', 'a', '-2', idempotency_key => 'two'); ROLLBACK")
        .await;
    let id = call("publish", "2", "two").await;
    assert_eq!([call("publish", "-3", "two").await, call("enqueue", "-4", "two").await], [id, id]);
    let _worker = outbox.worker();
    receiver.wait_for(2).await;
    assert_eq!(call("publish", "-5", "two").await, id);
    publish(&outbox.sql, "a", "3").await;
    assert_eq!(bodies(&receiver, 3).await, ["1", "2", "3"]);
    assert_eq!(outbox.count(&format!("SELECT count(*) FROM outbox_events WHERE event_id = '{id}'")).await, 1);
}
