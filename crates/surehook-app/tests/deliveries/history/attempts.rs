//! The feed and the statistics see each attempt once, also if it commits late.

use surehook_app::deliveries::sql::feed::{FeedCursor, feed, feed_cursor_at};
use surehook_app::deliveries::sql::statistics::{self, Series};
use surehook_runtime::Database;
use surehook_testkit::postgres;

use super::seeded;

fn attempts_numbered(numbers: &str) -> String {
    format!(
        "INSERT INTO outbox_attempts (lane_id, seq, attempt, delivery_id, outcome, started_at, duration_ms, created_at)
         SELECT lane_id, seq, n, delivery_id, 'busy', at, 60000, at
           FROM (SELECT * FROM outbox_deliveries LIMIT 1) AS d, clock_timestamp() AS at, unnest(ARRAY[{numbers}]) AS n"
    )
}

/// Follows the feed to its end, in pages of one.
async fn follow(database: &Database, cursor: &mut FeedCursor) -> Vec<i32> {
    let mut numbers = Vec::new();
    loop {
        let page = feed(database, None, None, Some(*cursor), 1).await.unwrap();
        numbers.extend(page.attempts.iter().map(|recorded| recorded.attempt.attempt));
        *cursor = page.cursor;
        if !page.has_more {
            return numbers;
        }
    }
}

#[tokio::test]
async fn a_cursor_in_the_future_returns_to_the_present() {
    let app = seeded(2_000).await;
    let mut cursor = feed_cursor_at(jiff::Timestamp::now() + jiff::SignedDuration::from_hours(2));
    app.sql.batch_execute(&attempts_numbered("77")).await.unwrap();
    assert!(follow(&app.database, &mut cursor).await.contains(&77));
}

#[tokio::test]
async fn a_late_commit_is_neither_missed_nor_counted_twice() {
    let app = seeded(2_000).await;
    let database = app.database.clone();
    let slow = postgres::connect(app.database_url()).await;
    statistics::roll_up(&database).await.unwrap();
    let start = feed(&database, None, None, None, 1).await.unwrap().cursor;
    let mut cursor = start;
    slow.batch_execute(&format!("BEGIN; {}", attempts_numbered("11"))).await.unwrap();
    app.sql.batch_execute(&attempts_numbered("12, 13")).await.unwrap();
    let (mut seen, rolled_up) = tokio::join!(follow(&database, &mut cursor), statistics::roll_up(&database));
    rolled_up.unwrap();
    // An open transaction that writes no attempts delays nothing.
    slow.batch_execute("COMMIT; BEGIN; SELECT pg_current_xact_id(), count(*) FROM outbox_attempts").await.unwrap();
    seen.extend(follow(&database, &mut cursor).await);
    assert_eq!(seen, [11, 12, 13]);
    assert!(feed(&database, None, Some(&[]), Some(start), 10).await.unwrap().attempts.is_empty());

    let oracle = "SELECT ARRAY[count(*) FILTER (WHERE outcome = 'success'), count(*) FILTER (WHERE outcome IN ('strike', 'busy')),
                               count(*) FILTER (WHERE ends = 'failed'), count(*) FILTER (WHERE duration_ms = 60000)]
                    FROM outbox_attempts JOIN outbox_lanes USING (lane_id)
                   WHERE date_bin($2::integer * interval '1 second', created_at, 'epoch') = $1 AND endpoint_id = coalesce($3, endpoint_id)
                     -- The first roll-up starts a week ago.
                     AND created_at > now() - interval '168 hours'";
    let ci = app.sql.query_one("SELECT md5('ci')::uuid", &[]).await.unwrap().get(0);
    // First with the new attempts read directly, then with them rolled up.
    for _ in 0..2 {
        for (series, endpoint_id, length) in
            [(Series::HOUR, None, 60), (Series::DAY, Some(ci), 48), (Series::WEEK, None, 56), (Series::MONTH, None, 30)]
        {
            let buckets = statistics::read(&database, series, endpoint_id).await.unwrap();
            assert_eq!((buckets.len(), buckets[0].backlog), (length, None));
            let pending = app.count("SELECT sum(last_seq - done_seq)::bigint FROM outbox_lanes").await;
            assert_eq!(buckets.iter().find_map(|bucket| bucket.backlog), Some(endpoint_id.map_or(pending, |_| 0)));
            for bucket in buckets {
                let row = app.sql.query_one(oracle, &[&bucket.start, &series.bucket_s, &endpoint_id]).await.unwrap();
                let slowest: i64 = bucket.durations_ms.range(54_000..66_000).map(|(_, count)| count).sum();
                assert_eq!(row.get::<_, Vec<i64>>(0), [bucket.delivered, bucket.failed_attempts, bucket.dead, slowest]);
            }
        }
        tokio::try_join!(statistics::roll_up(&database), statistics::roll_up(&database)).unwrap();
    }

    // Once counted, attempts stay for the month.
    let delivered = async || {
        let buckets = statistics::read(&database, Series::MONTH, None).await.unwrap();
        buckets.iter().map(|bucket| bucket.delivered).sum::<i64>()
    };
    let before = delivered().await;
    app.execute("UPDATE outbox_statistics SET starts_at = starts_at - interval '480 hours'").await;
    statistics::roll_up(&database).await.unwrap();
    assert!(before > 0 && delivered().await == before);
}
