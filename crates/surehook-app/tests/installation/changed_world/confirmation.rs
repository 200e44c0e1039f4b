//! `repo confirm` after a snapshot of a repository was restored, or its refs disappeared.

use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use surehook_app::repositories::lifecycle;
use surehook_capture::capture::capturer::{CaptureError, Capturer};
use surehook_capture::capture::scan;
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::git::Checkout;

use super::{alerts, checkout, copy, create_bare, events, import};

const ZERO: &str = "0000000000000000000000000000000000000000";
const KNOWN: usize = 6;

/// A repository that is back at its first commit, although receivers know that `main`, `later` and `v1` are at the
/// second one and that `old` is deleted.
struct Rollback<'a> {
    work: Checkout<'a>,
    first: String,
    second: String,
}

async fn add_repository(test: &TestApp, is_hosted: bool) -> PathBuf {
    if is_hosted {
        test.create_repository("app").await;
        return test.repository_path("app");
    }
    let path = test.git.path().join("app.git");
    create_bare(test, &path).await;
    import(test, &path).await;
    path
}

async fn roll_back<'a>(test: &'a TestApp, path: &Path) -> Rollback<'a> {
    let work = checkout(test, path).await;
    let first = work.commit("file", "first").await;
    work.ok(["push", "origin", "HEAD:refs/heads/main", "HEAD:refs/heads/old"]).await;
    test.capture().await;
    let snapshot = test.git.path().join("snapshot");
    copy(path, &snapshot);
    let second = work.commit("file", "second").await;
    work.ok([
        "push",
        "origin",
        "HEAD:refs/heads/main",
        "HEAD:refs/heads/later",
        "HEAD:refs/tags/v1",
        ":refs/heads/old",
    ])
    .await;
    test.capture().await;
    std::fs::remove_dir_all(path).unwrap();
    copy(&snapshot, path);
    assert_held(test).await;
    Rollback { work, first, second }
}

async fn assert_held(test: &TestApp) {
    let capturer = Capturer::of_command(&test.database, &test.storage.root);
    let [repository] = &scan::list(&capturer, test.storage.storage_id).await.unwrap()[..] else {
        panic!("one repository")
    };
    let scanned = scan::capture_if_changed(&capturer, repository).await;
    assert!(matches!(scanned, Err(CaptureError::Held(_))), "{scanned:?}");
}

/// Confirms, and checks that the preview listed exactly the events that follow.
async fn confirm(test: &TestApp, skip: bool) -> Value {
    let known = events(test, 0).await.len();
    let preview = view(Box::pin(lifecycle::preview_confirmation(&test.app, "app", skip)).await.unwrap());
    assert_held(test).await;
    // Only a stale copy needs the choice.
    let choice = json!({ "skip": skip, "send": !skip && preview["meaning"] == "stale_copy" });
    let result = view(Box::pin(lifecycle::confirm(&test.app, "app", request(choice))).await.unwrap());
    test.capture().await;
    let describe = |update: &Value| ["ref", "before", "after"].map(|field| update[field].as_str().unwrap()).join(" ");
    let previewed = Vec::from_iter(preview["updates"].as_array().unwrap().iter().map(describe));
    let mut sent = events(test, known).await;
    sent.sort();
    assert_eq!(previewed, sent);
    for field in ["meaning", "events", "skipped_refs"] {
        assert_eq!(preview[field], result[field], "{field}");
    }
    assert_eq!(alerts(test, "repository_held").await, Vec::<String>::new());
    result
}

#[tokio::test]
async fn a_stale_copy_stays_held_without_exactly_one_choice() {
    let test = TestApp::new().await;
    let path = add_repository(&test, true).await;
    roll_back(&test, &path).await;
    for choice in [json!({}), json!({ "skip": false }), json!({ "skip": true, "send": true })] {
        let error = Box::pin(lifecycle::confirm(&test.app, "app", request(choice))).await.unwrap_err();
        assert!(error.with_hint().to_string().contains("skip or send"), "{error}");
        assert_held(&test).await;
    }
    assert_eq!(events(&test, KNOWN).await, Vec::<String>::new());
}

#[tokio::test]
async fn skipping_a_stale_copy_sends_only_what_receivers_have_not_seen() {
    for is_hosted in [true, false] {
        let test = TestApp::new().await;
        let path = add_repository(&test, is_hosted).await;
        let Rollback { work, second, .. } = roll_back(&test, &path).await;
        let result = confirm(&test, true).await;
        assert_eq!((&result["meaning"], &result["skipped_refs"]), (&json!("stale_copy"), &json!(4)));
        for refspec in ["HEAD:refs/heads/later", "HEAD:refs/tags/v1", ":refs/heads/old"] {
            test.push(&work, refspec).await;
        }
        assert_eq!(events(&test, KNOWN).await, Vec::<String>::new(), "hosted: {is_hosted}");
        let third = work.commit("file", "third").await;
        test.push(&work, "HEAD:refs/heads/main").await;
        test.push(&work, "HEAD:refs/heads/later").await;
        let expected = ["main", "later"].map(|branch| format!("refs/heads/{branch} {second} {third}"));
        assert_eq!(events(&test, KNOWN).await, expected, "hosted: {is_hosted}");
    }
}

#[tokio::test]
async fn pushes_to_a_held_copy_continue_from_the_values_that_receivers_know() {
    for skip in [true, false] {
        let test = TestApp::new().await;
        let path = add_repository(&test, false).await;
        let Rollback { work, first, second } = roll_back(&test, &path).await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/tags/v1"]).await;
        let third = work.commit("file", "third").await;
        work.ok(["push", "--quiet", "origin", "HEAD:refs/heads/main"]).await;
        confirm(&test, skip).await;
        let mut expected = vec![format!("refs/heads/main {second} {third}")];
        if !skip {
            expected.extend([format!("refs/heads/later {second} {ZERO}"), format!("refs/heads/old {ZERO} {first}")]);
        }
        let mut sent = events(&test, KNOWN).await;
        sent.sort();
        expected.sort();
        assert_eq!(sent, expected, "skip: {skip}");
    }
}

#[tokio::test]
async fn a_mass_deletion_is_sent_or_skipped() {
    for skip in [true, false] {
        let test = TestApp::new().await;
        let path = add_repository(&test, true).await;
        let work = checkout(&test, &path).await;
        work.commit("file", "first").await;
        for number in 0..20 {
            work.ok(["tag", &format!("v{number}")]).await;
        }
        test.push(&work, "refs/tags/*:refs/tags/*").await;
        std::fs::rename(path.join("refs/tags"), test.git.path().join("tags")).unwrap();
        assert_held(&test).await;
        let result = confirm(&test, skip).await;
        assert_eq!(
            (&result["meaning"], &result["events"]),
            (&json!("mass_deletion"), &json!(if skip { 0 } else { 20 }))
        );
        if skip {
            test.push(&work, "refs/tags/*:refs/tags/*").await;
            assert_eq!(events(&test, 20).await, Vec::<String>::new());
        }
    }
}
