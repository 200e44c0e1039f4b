//! Statuses that are read from a forge are stored once.

use jiff::Timestamp;
use surehook_app::builds::sql::forge_statuses::{self, ReadStatus};
use surehook_app::builds::sql::statuses::NewStatus;
use surehook_core::model::builds::status::{StatusOrigin, StatusState};
use surehook_test_app::TestApp;

#[tokio::test]
async fn concurrent_reads_store_a_status_once() {
    let test = TestApp::new().await;
    test.create_repository("app").await;
    let repository_id = test.sql.query_one("SELECT repository_id FROM repositories", &[]).await.unwrap().get(0);
    let sha = "a".repeat(40);
    let status = NewStatus {
        sha: &sha,
        state: StatusState::Success,
        context: "ci",
        description: None,
        target_url: None,
        creator: "forge",
    };
    let read =
        [ReadStatus { status, key: "1 success", created_at: Timestamp::UNIX_EPOCH, origin: StatusOrigin::default() }];

    // The foreign key makes an insert wait after it has searched for the status.
    let mut session = test.database.session().await.unwrap();
    let blocker = session.transaction().await.unwrap();
    blocker.batch_execute("SELECT FROM repositories FOR UPDATE").await.unwrap();
    let release = async {
        let waiting =
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'";
        test.until(&format!("({waiting}) = 2")).await;
        blocker.rollback().await
    };
    let insert = || forge_statuses::insert(&test.database, repository_id, &read);
    tokio::try_join!(insert(), insert(), release).unwrap();

    assert_eq!(test.count("SELECT count(*) FROM commit_statuses").await, 1);
}
