//! Commands accept a repository's id in place of its name.

use serde_json::{Value, json};
use surehook_app::repositories::{self, lifecycle};
use surehook_app::{AppError, ErrorKind};
use surehook_test_app::{TestApp, request, view};

use crate::operations::{error_text, show_endpoint};

async fn show(site: &TestApp, name_or_id: &str) -> Result<Value, AppError> {
    repositories::show(&site.app, name_or_id).await.map(view)
}

/// Creates a repository, and returns its id.
async fn create(site: &TestApp, name: &str) -> String {
    site.create_repository(name).await;
    show(site, name).await.unwrap()["repository_id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn an_id_selects_a_repository_until_it_is_deleted() {
    let site = TestApp::new().await;
    let id = create(&site, "team/app").await;
    site.add_endpoint("ci", "http://127.0.0.1:9/", json!({ "repository": id })).await;
    assert_eq!(show_endpoint(&site, "ci").await["aggregate_id"], id);

    lifecycle::rename(&site.app, &id, "team/web").await.unwrap();
    assert_eq!(show(&site, &id).await.unwrap()["name"], "team/web");

    lifecycle::delete(&site.app, "team/web", request(json!({}))).await.unwrap();
    assert_eq!(show(&site, &id).await.unwrap_err().kind, ErrorKind::NotFound);
}

#[tokio::test]
async fn a_name_takes_precedence_over_an_id() {
    let site = TestApp::new().await;
    let id = create(&site, "app").await;
    site.create_repository(&id).await;
    assert_eq!(show(&site, &id).await.unwrap()["name"], id);
}

#[tokio::test]
async fn a_purge_by_id_does_not_erase_a_restored_repository() {
    let site = TestApp::new().await;
    let id = create(&site, "app").await;
    lifecycle::delete(&site.app, "app", request(json!({}))).await.unwrap();
    lifecycle::undelete(&site.app, &id, None).await.unwrap();

    let error = lifecycle::delete(&site.app, &id, request(json!({ "purge": true }))).await.unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotFound);
    assert!(error_text(error).ends_with("surehook repo delete app"));
    assert_eq!(show(&site, "app").await.unwrap()["state"], "active");
}

#[tokio::test]
async fn a_purge_refuses_a_name_that_is_both_in_use_and_in_the_trash() {
    let site = TestApp::new().await;
    let purge = async |name: &str| lifecycle::delete(&site.app, name, request(json!({ "purge": true }))).await;
    let old = create(&site, "app").await;
    lifecycle::delete(&site.app, "app", request(json!({}))).await.unwrap();
    let live = create(&site, "app").await;

    for name in ["app", "app.git"] {
        let error = purge(name).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::Conflict);
        assert!(error_text(error).contains(&format!("surehook repo delete {old} --purge")));
    }
    assert_eq!(lifecycle::preview_deletion(&site.app, "app", true).await.unwrap_err().kind, ErrorKind::Conflict);
    assert_eq!(lifecycle::list_trash(&site.app).await.unwrap().len(), 1);

    purge(&old).await.unwrap();
    assert_eq!(show(&site, "app").await.unwrap()["repository_id"], live);
    // The name is no longer ambiguous.
    purge("app").await.unwrap();
    assert_eq!(show(&site, "app").await.unwrap_err().kind, ErrorKind::NotFound);
    assert!(lifecycle::list_trash(&site.app).await.unwrap().is_empty());
}
