//! The clock, the database or the disk changes under an installation.

mod clock;
mod confirmation;
mod links;
mod rewinds;
mod sequences;
mod unreadable;

use std::path::Path;

use serde_json::{Value, json};
use surehook_app::repositories::{import, watches};
use surehook_test_app::{TestApp, request, view};
use surehook_testkit::git::Checkout;

/// The push events after the first `known`, in order, as `REF BEFORE AFTER`.
async fn events(test: &TestApp, known: usize) -> Vec<String> {
    let sql = "SELECT payload FROM surehook_push_events WHERE event_type = 'RepositoryPushed' ORDER BY padded_sequence";
    let describe = |payload: &[u8]| {
        let event: Value = serde_json::from_slice(payload).unwrap();
        ["ref", "before", "after"].map(|field| event[field].as_str().unwrap()).join(" ")
    };
    test.sql.query(sql, &[]).await.unwrap().iter().skip(known).map(|row| describe(row.get(0))).collect()
}

/// The details of the open alerts of one kind.
async fn alerts(test: &TestApp, kind: &str) -> Vec<String> {
    let open = test.open_alerts().await.into_iter().filter(|alert| alert["kind"] == kind);
    open.map(|alert| alert["details"].as_str().unwrap().to_owned()).collect()
}

async fn create_bare(test: &TestApp, path: &Path) {
    test.git.ok(["init", "--quiet", "--bare", path.to_str().unwrap()]).await;
}

/// A working copy whose `origin` is `path`.
async fn checkout<'a>(test: &'a TestApp, path: &Path) -> Checkout<'a> {
    let work = test.git.init("work").await;
    work.ok(["remote", "add", "origin", path.to_str().unwrap()]).await;
    work
}

async fn import(test: &TestApp, path: &Path) -> Value {
    view(Box::pin(import::import(&test.app, request(json!({ "path": path })))).await.unwrap())
}

async fn watch(test: &TestApp, path: &Path) -> Value {
    view(Box::pin(watches::watch(&test.app, request(json!({ "path": path })))).await.unwrap())
}

fn copy(from: &Path, to: &Path) {
    assert!(std::process::Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}
