//! The database goes back in time, while the data directory stays.

use serde_json::json;
use surehook_app::installation;
use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::Dialect;

use super::{alerts, checkout, create_bare, events, import};

async fn rewound(test: &TestApp) -> Vec<String> {
    test.storage.compare_with_database().await.unwrap();
    test.check_health().await;
    alerts(test, "database_rewound").await
}

#[tokio::test]
async fn one_alert_names_the_lost_repositories_until_they_are_added_again() {
    let test = TestApp::new().await;
    test.create_repository("kept").await;
    let path = test.git.path().join("app.git");
    create_bare(&test, &path).await;
    let id = import(&test, &path).await["repository_id"].clone();
    assert_eq!(rewound(&test).await, Vec::<String>::new());

    test.execute("DELETE FROM repositories WHERE name = 'app'; UPDATE surehook_installation SET generation = 1").await;
    for _ in 0..2 {
        let open = rewound(&test).await;
        assert!(open.len() == 1 && open[0].contains("app (watched at ") && !open[0].contains("kept"), "{open:?}");
    }
    assert_eq!(import(&test, &path).await["repository_id"], id);
    assert_eq!(rewound(&test).await, Vec::<String>::new());
    let work = checkout(&test, &path).await;
    work.commit("file", "first").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    assert_eq!(events(&test, 0).await.len(), 1);
}

#[tokio::test]
async fn accepting_the_database_resolves_the_alert_for_good() {
    let test = TestApp::new().await;
    test.create_repository("app").await;
    test.execute("DELETE FROM repositories").await;
    assert_eq!(rewound(&test).await.len(), 1);
    let accepted = Box::pin(installation::accept_database(&test.app)).await.unwrap().value;
    assert_eq!((accepted.has_started_over, accepted.missing_repositories), (false, vec!["app".to_owned()]));
    for _ in 0..2 {
        assert_eq!(rewound(&test).await, Vec::<String>::new());
    }
}

#[tokio::test]
async fn followed_updates_keep_their_ids() {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Github).await;
    site.create("acme/app", &["v1", "v2"]);
    site.connect(json!({})).await;
    site.fetch("acme/app").await;
    site.push("acme/app").await;
    let test = &site.test;
    test.execute(
        "CREATE TEMP TABLE old_refs AS TABLE repository_refs; CREATE TEMP TABLE old_row AS TABLE repositories",
    )
    .await;
    site.events().await;
    site.push("acme/app").await;
    site.mock.git("acme/app", ["tag", "--delete", "v1"]);
    site.push("acme/app").await;
    assert_eq!(site.events().await.len(), 3);

    test.execute(
        "DELETE FROM outbox_events; DELETE FROM outbox_idempotency_keys;
         DELETE FROM repository_refs; INSERT INTO repository_refs TABLE old_refs;
         UPDATE repositories SET last_sequence = (SELECT last_sequence FROM old_row)",
    )
    .await;
    site.fetch("acme/app").await;
    assert_eq!(events(test, 0).await.len(), 3);
    site.assert_no_events().await;
}

#[tokio::test]
async fn a_running_server_does_not_adopt_a_database_that_replaces_its_own() {
    let test = TestApp::new().await;
    test.create_repository("app").await;
    let other = TestApp::new().await;
    // Test databases are copies of one template.
    other.execute("UPDATE surehook_installation SET installation_id = gen_random_uuid()").await;
    test.storage.clone().with_database(other.database.clone()).compare_with_database().await.unwrap();
    let data = test.storage.root.parent().unwrap();
    let refusal = installation::require_own_database(&other.database, data).await.unwrap_err().to_string();
    assert!(refusal.contains("belongs to an installation"), "{refusal}");
    installation::require_own_database(&test.database, data).await.unwrap();
}
