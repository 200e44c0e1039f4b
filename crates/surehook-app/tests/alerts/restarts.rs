//! Processes that keep dying open an alert. Orderly restarts, and one crash of many processes, do not.

use surehook_app::alerts::restarts::RestartCheck;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::PeriodicTask as _;
use surehook_test_app::TestApp;

async fn start(test: &TestApp) -> RestartCheck {
    let mut process = RestartCheck::new(test.database.clone());
    process.run_once(&LoopProgress::default()).await.unwrap();
    process
}

async fn pass_time(test: &TestApp, seconds: u32) {
    let time = format!("interval '{seconds} seconds'");
    test.execute(&format!("UPDATE process_starts SET started_at = started_at - {time}, seen_at = seen_at - {time}"))
        .await;
}

#[tokio::test]
async fn the_third_crash_alerts_until_a_process_survives() {
    let test = TestApp::new().await;
    for _ in 0..5 {
        start(&test).await.finish().await;
        pass_time(&test, 25).await;
    }
    for expected in [0, 0, 0, 1] {
        for mut process in [start(&test).await, start(&test).await, start(&test).await] {
            process.run_once(&LoopProgress::default()).await.unwrap();
        }
        assert_eq!(test.open_alerts().await.len(), expected);
        pass_time(&test, 25).await;
    }
    let mut survivor = start(&test).await;
    pass_time(&test, 300).await;
    survivor.run_once(&LoopProgress::default()).await.unwrap();
    assert!(test.open_alerts().await.is_empty());
}
