//! The heartbeat is skipped unless it is known that somebody can be paged.

use std::time::Instant;

use surehook_app::alerts::heartbeat::HeartbeatTask;
use surehook_app::alerts::loops::LoopHealth;
use surehook_core::config::file::Config;
use surehook_core::model::installation::self_check::RoundOutcome;
use surehook_core::telemetry::metrics::Metrics;
use surehook_runtime::supervision::liveness::Liveness;
use surehook_runtime::supervision::loops::{LoopProgress, Loops};
use surehook_runtime::supervision::periodic::PeriodicTask as _;
use surehook_test_app::TestApp;
use surehook_testkit::receiver::Receiver;
use surehook_testkit::{DEADLINE, eventually};

#[tokio::test]
async fn a_read_that_hangs_skips_the_heartbeat() {
    let test = TestApp::new().await;
    let monitor = Receiver::accepting().await;
    let mut config = Config::default();
    config.alerts.heartbeat_url.0 = monitor.url("/");
    let loops = LoopHealth::new(Loops::default(), Liveness::default(), &config);
    let metrics = Metrics::new(Liveness::default()).unwrap();
    let mut task = HeartbeatTask::new(&config.alerts, test.database.clone(), loops.clone(), metrics);
    let mut run_once = async || {
        loops.self_check.record(RoundOutcome::Passed, Instant::now());
        tokio::time::timeout(DEADLINE, task.run_once(&LoopProgress::default())).await.expect("the task hangs").unwrap();
    };

    test.execute("BEGIN; LOCK TABLE endpoints").await;
    run_once().await;
    assert_eq!(monitor.requests().len(), 0);

    test.execute("COMMIT").await;
    eventually(DEADLINE, async || {
        run_once().await;
        monitor.requests().pop()
    })
    .await;
}
