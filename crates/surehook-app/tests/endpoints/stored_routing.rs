//! The migrations that find duplicate ids, default scopes and former receivers of review refs in the data of 0.6.0.

use surehook_app::alerts::sql::duplicate_ids;
use surehook_runtime::Database;
use surehook_runtime::migrate::{Component, migrate_all};
use surehook_store::COMPONENTS;
use surehook_testkit::postgres::{self, TestDatabase};

/// Runs statements on the schema of 0.6.0, and then migrates it.
async fn upgraded(statements: &str) -> (TestDatabase, Database) {
    let test_database = postgres::empty_database().await;
    let database = Database::connect(test_database.url(), "test", 2).unwrap();
    let mut components = Vec::<Component<'_>>::new();
    for &(name, all) in COMPONENTS {
        let released = all.iter().take_while(|migration| migration.name < "m0124").count();
        components.push((name, &all[..released]));
    }
    migrate_all(&database, &components).await.unwrap();
    test_database.client().await.batch_execute(statements).await.unwrap();
    surehook_store::prepare(&database).await.unwrap();
    (test_database, database)
}

#[tokio::test]
async fn duplicate_ids_are_found_and_further_ones_are_rejected() {
    let history = "
        INSERT INTO endpoints (name, url, secret, aggregate_id)
        SELECT name, 'http://127.0.0.1:1/', 'secret', name FROM unnest('{a,b,c}'::text[]) AS name;
        SELECT outbox_enqueue('T', 'a', '1'), outbox_enqueue('T', 'b', '2');
        SELECT setval('outbox_lanes_lane_id_seq', 1, false), outbox_enqueue('T', 'c', '3');
        INSERT INTO storages (storage_id, node, root) VALUES (gen_random_uuid(), 'node', '/');
        INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, number, forge_id, created_at)
        SELECT gen_random_uuid(), name, storage_id, name::bytea, 'hosted', 'active', 1, forge_id, to_timestamp(at)
          FROM storages, (VALUES ('old', NULL, 1), ('new', NULL, 2), ('corrected', 9, 3)) AS given (name, forge_id, at)";
    let (test_database, database) = upgraded(history).await;
    let found = duplicate_ids::find(&database).await.unwrap();
    assert_eq!(found.endpoints, ["a", "c"]);
    assert_eq!(found.repositories, ["new"]);

    let sql = test_database.client().await;
    for duplicate in [
        "INSERT INTO outbox_lane_keys (endpoint_id, ordering_key, lane_id) VALUES (gen_random_uuid(), 'key', 1)",
        "INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, number)
         SELECT gen_random_uuid(), 'next', storage_id, 'next', 'hosted', 'active', 1 FROM storages",
    ] {
        assert_eq!(sql.batch_execute(duplicate).await.unwrap_err().code().unwrap().code(), "23505");
    }
}

#[tokio::test]
async fn a_stored_endpoint_loses_its_pushes_only_if_the_audit_log_shows_that_it_was_given_no_scope() {
    let history = r#"
        INSERT INTO endpoints (name, url, secret, owner, aggregate_group)
        SELECT unnest('{default,given,changed,unknown}'::text[]), 'http://127.0.0.1:1/', 'secret', 'acme', 'acme';
        INSERT INTO audit_log (actor, channel, outcome, target, action, occurred_at, details)
        SELECT 'test', 'api', 'succeeded', name, 'endpoint.' || action, now() + after_s * interval '1 s', details::jsonb
          FROM (VALUES ('default', 'create', -1, '{"settings": ["owner", "url"]}'),
                       ('given', 'create', -9, '{"settings": ["owner", "url"]}'),
                       ('given', 'create', -1, '{"settings": ["owner", "repository", "url"]}'),
                       ('changed', 'create', -1, '{"settings": ["owner", "url"]}'),
                       ('changed', 'update', 1, '{"repository": "*"}')) AS given (name, action, after_s, details)"#;
    let (test_database, _database) = upgraded(history).await;
    let receivers = "SELECT string_agg(name, ' ' ORDER BY name) FROM endpoints
                       JOIN outbox_matching_endpoints('RepositoryPushed', 'id', 'acme/app') USING (endpoint_id)";
    let row = test_database.client().await.query_one(receivers, &[]).await.unwrap();
    assert_eq!(row.get::<_, &str>(0), "changed given unknown");
}

#[tokio::test]
async fn only_the_endpoints_from_before_the_upgrade_had_the_refs_of_reviews() {
    let insert =
        |name| format!("INSERT INTO endpoints (name, url, secret) VALUES ('{name}', 'http://127.0.0.1:1/', 's')");
    let (test_database, _database) = upgraded(&insert("old")).await;
    let sql = test_database.client().await;
    sql.batch_execute(&insert("new")).await.unwrap();
    let row = sql.query_one("SELECT name FROM endpoints WHERE had_review_refs", &[]).await.unwrap();
    assert_eq!(row.get::<_, &str>(0), "old");
}
