//! What cannot be read is reported, and does not count as empty.

use serde_json::json;
use surehook_capture::repository::watched::{Discovery, Pass};
use surehook_store::repositories::watches;
use surehook_test_app::{ForgeSite, TestApp};
use surehook_testkit::forge::Dialect;

use super::{alerts, checkout, create_bare, events, watch};

#[tokio::test]
async fn unreadable_hook_records_open_an_alert_and_are_captured_later() {
    let test = TestApp::new().await;
    let root = test.git.path().join("forge");
    let path = root.join("app.git");
    create_bare(&test, &path).await;
    watch(&test, &root).await;
    let work = checkout(&test, &path).await;
    work.commit("file", "first").await;
    // Only the records show this branch.
    for refspec in ["HEAD:refs/heads/brief", ":refs/heads/brief"] {
        work.ok(["push", "--quiet", "origin", refspec]).await;
    }
    let records = path.join("surehook-pushes");
    let moved = test.git.path().join("records");
    std::fs::rename(&records, &moved).unwrap();
    std::fs::write(&records, "").unwrap();
    test.capture().await;
    let open = alerts(&test, "refs_unreadable").await;
    assert!(open.len() == 1 && open[0].contains("cannot read the hook records"), "{open:?}");

    std::fs::remove_file(&records).unwrap();
    std::fs::rename(&moved, &records).unwrap();
    test.capture().await;
    assert_eq!(events(&test, 0).await.len(), 2);
    assert_eq!(alerts(&test, "refs_unreadable").await, Vec::<String>::new());
}

#[tokio::test]
async fn a_watch_with_an_invalid_exclusion_adds_no_repository_and_says_why() {
    let test = TestApp::new().await;
    let root = test.git.path().join("forge");
    create_bare(&test, &root.join("app.git")).await;
    watch(&test, &root).await;
    test.execute("UPDATE watches SET exclude = ARRAY['..']").await;
    create_bare(&test, &root.join("secret.git")).await;
    let all = watches::of_storage(&test.database, test.storage.storage_id).await.unwrap();
    let discovery =
        Discovery { storage: &test.storage, database: &test.database, watch: &all[0], pass: Pass::Thorough };
    let skipped = Box::pin(discovery.run()).await.unwrap().status.skipped;
    assert!(skipped.values().any(|reason| reason.contains("is invalid")), "{skipped:?}");
    assert_eq!(test.count("SELECT count(*) FROM repositories WHERE state = 'active'").await, 1);
}

#[tokio::test]
async fn a_connection_with_an_invalid_exclusion_fails_its_listing() {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Github).await;
    site.connect(json!({})).await;
    site.test.execute("UPDATE forges SET excludes = ARRAY['..']").await;
    site.create("acme/secret", &[]);
    let error = site.test.sync_forge("acme", json!({})).await.unwrap_err().to_string();
    assert!(error.contains("is invalid"), "{error}");
    assert_eq!(site.test.count("SELECT count(*) FROM repositories").await, 0);
}
