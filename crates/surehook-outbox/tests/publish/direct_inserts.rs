//! The checks of staged events also cover a role that bypasses `outbox_publish`.

use crate::common::Outbox;

#[tokio::test]
async fn a_direct_insert_can_neither_forge_an_alert_nor_overtake_after_a_sequence_reset() {
    let outbox = Outbox::new().await;
    let role = format!("writer_{}", outbox.test_database.name());
    let setup = format!(
        "CREATE ROLE {role}; GRANT INSERT ON outbox_staged_events TO {role};
         SELECT setval('outbox_staged_events_staged_id_seq', 50);
         SELECT outbox_publish('First', 'a', '1');
         SELECT setval('outbox_staged_events_staged_id_seq', 10)"
    );
    outbox.sql.batch_execute(&setup).await.unwrap();
    let insert = async |values: &str| {
        let sql = format!(
            "SET LOCAL ROLE {role};
             INSERT INTO outbox_staged_events (event_type, aggregate_id, ordering_key, aggregate_name, event_id, payload)
             VALUES ({values}, 'a', gen_random_uuid(), '1')"
        );
        outbox.sql.batch_execute(&sql).await
    };

    for forged in ["'surehook.alert', 'a', 'a'", "'T', 'surehook.alerts/x', 'a'", "'T', 'a', 'surehook.alerts/x'"] {
        let error = insert(forged).await.unwrap_err();
        assert!(error.as_db_error().unwrap().message().ends_with("are reserved"), "{forged}: {error:?}");
    }
    insert("'Second', 'a', 'a'").await.unwrap();
    // An application may record pushes to repositories of its own.
    insert("'push', 'a', 'a'").await.unwrap();

    let types = "SELECT string_agg(event_type, ' ' ORDER BY staged_id) FROM outbox_staged_events";
    assert_eq!(outbox.sql.query_one(types, &[]).await.unwrap().get::<_, &str>(0), "First Second push");
}
