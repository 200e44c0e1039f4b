//! Lists and health checks with many endpoints, or with large ones.

use surehook_app::PageRequest;
use surehook_app::alerts::overview;
use surehook_app::endpoints::{self, EndpointQuery};
use surehook_outbox::store::endpoints::endpoint_lists::{EndpointColumns, all_batches};
use surehook_store::endpoints::scopes;
use surehook_test_app::TestApp;

const COUNT: i64 = 100;

/// The URL gets no request, because no worker runs.
async fn add_endpoints(test: &TestApp, count: i64) {
    test.execute(&format!(
        "INSERT INTO endpoints (name, url, secret, allow_private, aggregate_group, updated_at)
         SELECT 'e' || lpad(n::text, 3, '0'), 'http://127.0.0.1:1/', 's', true, 'team', '2000-01-01'
           FROM generate_series(1, {count}) AS n"
    ))
    .await;
}

#[tokio::test]
async fn every_endpoint_is_listed_once_and_in_order_across_batches_and_pages() {
    let test = TestApp::new().await;
    add_endpoints(&test, 5).await;
    // A batch ends at 4 MiB. Unlike most settings, this column is not examined by the health checks.
    test.execute("UPDATE endpoints SET state_reason = repeat('x', 4 << 20) WHERE name = 'e002'").await;
    assert_eq!(all_batches(&test.database, false).await.unwrap().len(), 2);
    let expected = Vec::from_iter((1..=5).map(|number| format!("e{number:03}")));

    let mut paged = Vec::new();
    let mut page = PageRequest::first(3);
    loop {
        let listed = endpoints::list_page(&test.app, EndpointQuery::default(), page.clone()).await.unwrap();
        paged.extend(listed.items.into_iter().map(|endpoint| endpoint.record.name));
        page.cursor = listed.next_cursor;
        if page.cursor.is_none() {
            break;
        }
    }
    assert_eq!(paged, expected);
    let unless_second = |view: &endpoints::EndpointView| Some(view.record.name.clone()).filter(|name| name != "e002");
    let first = endpoints::summarize_page(&test.app, None, PageRequest::first(2), unless_second).await.unwrap();
    assert_eq!(first.items, ["e001", "e003"]);
    let next = PageRequest { limit: 2, cursor: first.next_cursor };
    let last = endpoints::summarize_page(&test.app, None, next, unless_second).await.unwrap();
    assert_eq!((last.items.as_slice(), last.next_cursor), (&expected[3..], None));
    let summaries = overview::show(&test.app).await.unwrap().endpoints;
    assert_eq!(Vec::from_iter(summaries.into_iter().map(|endpoint| endpoint.name)), expected);
}

#[tokio::test]
async fn endpoints_that_share_a_scope_and_a_branch_share_the_reads_of_its_refs() {
    let test = TestApp::new().await;
    test.create_repository("first").await;
    add_endpoints(&test, COUNT).await;
    test.execute(&format!(
        r"INSERT INTO repositories (repository_id, name, storage_id, path, origin, state, object_format)
          SELECT gen_random_uuid(), 'team/r' || n, storage_id, ('/team/' || n)::bytea, 'imported', 'active', 'sha1'
            FROM repositories, generate_series(1, {COUNT}) AS n;
          INSERT INTO repository_refs (repository_id, ref, value)
          SELECT repository_id, 'refs/heads/main', decode(repeat('ab', 20), 'hex') FROM repositories"
    ))
    .await;
    let batch = all_batches(&test.database, false).await.unwrap().remove(0);
    let all = batch.read(&test.database, EndpointColumns::Subscription).await.unwrap();

    let mut session = test.database.session().await.unwrap();
    let transaction = session.transaction().await.unwrap();
    for (branch, expected) in [("refs/heads/main", 0), ("refs/heads/missing", all.len())] {
        let named = Vec::from_iter(all.iter().map(|endpoint| (endpoint, vec![branch.to_owned()])));
        assert_eq!(scopes::without_branches(&transaction, &named).await.unwrap().len(), expected, "{branch}");
    }
    let sql = "SELECT seq_scan + idx_scan FROM pg_stat_xact_user_tables WHERE relname = 'repository_refs'";
    let scans: i64 = transaction.query_one(sql, &[]).await.unwrap().get(0);
    assert!((COUNT..10 * COUNT).contains(&scans), "{scans} scans");
}
