//! Backfills that cannot start or continue.

use serde_json::{Value, json};
use surehook_app::endpoints::{self, backfill};
use surehook_app::{AppError, jobs};
use surehook_test_app::{TestApp, request, view};

use crate::operations::HOUR_AGO;

/// No worker runs, so nothing connects to this address.
const URL: &str = "http://127.0.0.1:9/";
const FUTURE: &str = "2999-01-01T00:00:00Z";

/// The message and the hint of an error.
fn problem_and_advice(result: Result<Value, AppError>) -> (String, String) {
    let error = result.unwrap_err();
    (error.to_string(), error.hint.map(|hint| hint.to_string()).unwrap_or_default())
}

#[tokio::test]
async fn invalid_backfills_fail_with_advice() {
    let test = TestApp::new().await;
    let app = &test.app;
    let pushes = "SELECT outbox_enqueue('RepositoryPushed', 'team/app', '{}') FROM generate_series(1, 3)";
    test.execute(pushes).await;
    let start = async |name: &str| backfill::start(app, name, request(json!({ "since": HOUR_AGO }))).await.map(view);

    let added = test.add_endpoint("ci", URL, json!({ "repository": "team/*", "backfill_since": HOUR_AGO })).await;
    let job = added["backfill"]["job_id"].as_str().unwrap();
    assert_eq!([&added["backfill"]["items_total"], &added["now"]["lanes_held"]], [3, 1]);
    let (problem, advice) = problem_and_advice(start("ci").await);
    assert!(
        problem.contains("already") && problem.contains(job) && advice.contains("job cancel"),
        "{problem} {advice}"
    );
    let (problem, advice) = problem_and_advice(start("cj").await);
    assert!(problem.contains("no endpoint named cj") && advice.contains("ci"), "{problem} {advice}");
    let problem = backfill::preview(app, "ci", request(json!({ "since": FUTURE }))).await.unwrap_err().to_string();
    assert!(problem.contains("in the future"), "{problem}");
    let options = json!({ "repository": "*", "backfill_since": FUTURE });
    let problem = test.try_add_endpoint("x", URL, options).await.unwrap_err().to_string();
    assert!(problem.contains("in the future"), "{problem}");
    assert_eq!(endpoints::list_matching(app, Default::default()).await.unwrap().len(), 1, "and no endpoint was added");

    let job = job.parse().unwrap();
    assert_eq!(view(jobs::cancel(app, job).await.unwrap())["state"], "cancelled");
    assert_eq!(view(jobs::resume(app, job).await.unwrap())["state"], "running");
    jobs::cancel(app, job).await.unwrap();
    endpoints::remove(app, "ci").await.unwrap();
    let (problem, advice) = problem_and_advice(start(added["endpoint_id"].as_str().unwrap()).await);
    assert!(problem.contains("ci was removed") && advice.contains("--backfill"), "{problem} {advice}");
    let problem = jobs::resume(app, job).await.unwrap_err().to_string();
    assert!(problem.contains("ci was removed"), "{problem}");
}
