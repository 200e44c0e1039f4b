//! Behavior depends on codes and not on wording, also beside a process of another release.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use surehook_app::forges::{self, remotes};
use surehook_app::installation::storages as storage_views;
use surehook_app::repositories as views;
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::PollError;
use surehook_core::model::message::ReasonCode;
use surehook_store::installation::storages;
use surehook_store::repositories::{self, Reason, Repository, RepositoryState};
use surehook_test_app::{ForgeSite, TestApp, request, view};
use surehook_testkit::forge::Dialect;
use surehook_testkit::receiver::{MockResponse, Receiver};
use uuid::Uuid;

const CONVERT_REASONS: &str = include_str!("../../../surehook-store/migrations/m0211_old_reasons.sql");

async fn only_repository(test: &TestApp) -> Repository {
    repositories::list(&test.database).await.unwrap().pop().unwrap()
}

async fn open_kinds(test: &TestApp) -> Vec<Value> {
    test.open_alerts().await.iter().map(|alert| alert["kind"].clone()).collect()
}

async fn site_with_one_mirror() -> ForgeSite {
    let site = ForgeSite::new(TestApp::new().await, Dialect::Gitea).await;
    site.create("acme/app", &[]);
    site.connect(json!({})).await;
    site
}

#[tokio::test]
async fn a_suspension_is_recognized_by_its_code_which_a_migration_adds_to_old_wording() {
    let test = TestApp::new().await;
    test.create_repository("app").await;
    let repository = only_repository(&test).await;
    let is_suspended =
        async || repositories::is_suspended(&test.database, &only_repository(&test).await).await.unwrap();
    assert!(!is_suspended().await);

    for message in ["reworded: 5 crashes", "reworded: 6 crashes"] {
        let reason = Some(Reason { message, code: Some(ReasonCode::CaptureSuspended), cause: Cause::Unspecified });
        repositories::set_observed_state(&test.database, &repository, RepositoryState::Held, reason).await.unwrap();
        assert!(is_suspended().await, "{message}");
        assert_eq!(open_kinds(&test).await, ["capture_suspended"]);
    }

    // Release 0.3.0 writes only the reason.
    for (reason, expected) in [
        ("9 of 10 refs disappeared at once", false),
        ("its capture is suspended after 5 consecutive crashes during it", true),
    ] {
        test.execute(&format!("UPDATE repositories SET state_reason = '{reason}'")).await;
        assert!(!is_suspended().await, "{reason}");
        test.execute(CONVERT_REASONS).await;
        assert_eq!(is_suspended().await, expected, "{reason}");
    }
}

#[tokio::test]
async fn a_locked_mirror_is_recognized_by_its_code_which_a_migration_adds_to_old_wording() {
    let site = site_with_one_mirror().await;
    let test = &site.test;
    let Repository { repository_id, storage_id, .. } = only_repository(test).await;
    test.execute(
        "INSERT INTO storage_leases (storage_id, node, expires_at) SELECT storage_id, node, now() + interval '1 hour' FROM storages",
    )
    .await;
    let is_taken = async || storages::mirror_to_take(&test.database, Uuid::new_v4()).await.unwrap().is_some();

    let reworded = PollError { message: "reworded".into(), ..PollError::mirror_locked() };
    for (error, expected) in [(reworded, true), (PollError::unreachable("connection refused"), false)] {
        let session = test.database.session().await.unwrap();
        let remote = surehook_store::forges::remotes::find(&session, repository_id).await.unwrap().unwrap();
        let alert_after = Duration::from_secs(300);
        surehook_store::forges::remotes::polls::record(&test.database, storage_id, &remote, Err(&error), alert_after)
            .await
            .unwrap();
        assert_eq!(is_taken().await, expected, "{error}");
    }

    test.execute("UPDATE remotes SET last_error = 'the mirror is in use by another fetch, a backup or maintenance'")
        .await;
    assert!(!is_taken().await);
    test.execute(CONVERT_REASONS).await;
    assert!(is_taken().await);
}

#[tokio::test]
async fn a_pause_for_410_alerts_until_an_operators_pause_replaces_it_in_any_wording() {
    let test = TestApp::new().await;
    let receiver = Receiver::start(|_| MockResponse::status(410)).await;
    test.create_repository("app").await;
    test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": "app" })).await;
    let _worker = test.start_worker();
    let work = test.checkout("app").await;
    work.commit("file", "text").await;
    test.push(&work, "HEAD:refs/heads/main").await;
    test.until("EXISTS (SELECT FROM endpoints WHERE paused_by = 'gone')").await;
    test.send_alerts().await;
    assert!(open_kinds(&test).await.contains(&"endpoint_gone".into()));

    let stored = surehook_outbox::store::endpoints::find(&test.database, "ci").await.unwrap();
    surehook_app::endpoints::pause(&test.app, "ci", &stored.state_reason.unwrap()).await.unwrap();
    test.send_alerts().await;
    assert!(!open_kinds(&test).await.contains(&"endpoint_gone".into()));
}

/// Reads `json` as `--server` does, after a newer server has put an unknown value in `field`.
fn with_unknown<View: Serialize + DeserializeOwned>(mut json: Value, field: &str) -> View {
    assert!(json[field].is_string(), "{field} in {json}");
    json[field] = "from_the_future".into();
    let parsed: View = request(json);
    assert_eq!(view(&parsed)[field], "from_the_future");
    parsed
}

#[tokio::test]
async fn an_unknown_status_from_a_newer_server_is_kept() {
    let site = site_with_one_mirror().await;
    let test = &site.test;
    let repository = only_repository(test).await;
    let summary = view(views::show(&test.app, &repository.name).await.unwrap());
    let remote = view(remotes::show(&test.app, &repository.name).await.unwrap());
    let storage = view(&storage_views::list(&test.app).await.unwrap()[0]);
    let confirmed = json!({
        "name": "app", "state": "active", "events": 0, "skipped_refs": 0, "meaning": "", "explanation": "", "updates": [],
    });

    let printed = [
        with_unknown::<views::RepositoryDetails>(summary.clone(), "state").summary.state.to_string(),
        with_unknown::<views::RepositoryDetails>(summary, "origin").summary.origin.to_string(),
        with_unknown::<views::lifecycle::ConfirmedRepository>(confirmed, "state").state.to_string(),
        with_unknown::<remotes::RemoteView>(remote, "status").status.to_string(),
        with_unknown::<forges::ForgeView>(site.show().await, "status").status.to_string(),
        with_unknown::<storage_views::StorageView>(storage, "status").status.to_string(),
    ];
    assert_eq!(printed, ["from_the_future"; 6]);
}
