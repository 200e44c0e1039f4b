//! Marks outdated dead letters, which then cause no alert.

use super::rule::{Counted, OutdatedRule};
use super::{Original, Topic};
use crate::store::operate::SubjectOf;
use crate::store::operate::dismiss::BLOCKS_LANE;
use crate::store::{DatabaseError, Sql, read_row};

/// The newest dead letters of an endpoint that are checked. An endpoint with more that are not outdated keeps its alert
/// anyway.
const LETTERS_CHECKED_MAX: i64 = 1_000;
/// The newest events of a ref or pull request that each dead letter is compared with.
const EVENTS_EXAMINED_MAX: u32 = 100;

/// Sets `is_outdated` in the dead letters that a replay would refuse, unless the newer event is only pending. It needs a
/// surehook server's tables, and leaves the rest of a large number to the next calls.
pub async fn mark_outdated_letters(client: &impl Sql, subject_of: SubjectOf) -> Result<(), DatabaseError> {
    let has_letters = "SELECT EXISTS (SELECT FROM outbox_dlq WHERE state = 'dead' AND NOT is_outdated)";
    if !client.query_one(has_letters, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(());
    }
    let rule = OutdatedRule::read(client).await?;
    let mut outdated = Vec::new();
    for kind in rule.covered_kinds() {
        let sql = candidates(&rule.outdating_deliveries(kind, Counted::Ended, Some(EVENTS_EXAMINED_MAX), 1));
        for row in &client.query(&sql, &[&LETTERS_CHECKED_MAX]).await? {
            let letter =
                read_row!(row => Original { delivery_id, endpoint_id, ordering_key, event_id, event_created_at });
            if let Some(topic) = Topic::read(client, letter, subject_of).await?
                && topic.outdated_by(client, 0).await?.is_some()
            {
                outdated.push(topic.letter.delivery_id);
            }
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }
    let sql = "UPDATE outbox_dlq SET is_outdated = true WHERE delivery_id = ANY (ARRAY(
                   SELECT delivery_id FROM outbox_dlq WHERE delivery_id = ANY ($1) FOR UPDATE SKIP LOCKED))";
    client.execute(sql, &[&outdated]).await.map(drop)
}

/// The dead letters for which the query `outdating` has a row. One that blocks an ordered lane still needs an operator.
fn candidates(outdating: &str) -> String {
    format!(
        "WITH RECURSIVE dead AS (
             (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' ORDER BY endpoint_id, cause LIMIT 1)
             UNION ALL
             SELECT (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' AND endpoint_id > p.endpoint_id
                      ORDER BY endpoint_id, cause LIMIT 1)
               FROM dead AS p WHERE p.endpoint_id IS NOT NULL)
         SELECT q.delivery_id, q.endpoint_id, q.ordering_key, q.event_id, q.event_created_at
           FROM dead AS f
          CROSS JOIN LATERAL (
                SELECT delivery_id, endpoint_id, ordering_key, event_id, event_created_at, event_type, lane_id, seq
                  FROM outbox_dlq
                 WHERE endpoint_id BETWEEN f.endpoint_id AND f.endpoint_id AND state = 'dead' AND NOT is_outdated
                 ORDER BY endpoint_id DESC, failed_at DESC LIMIT $1) AS q
          CROSS JOIN LATERAL (SELECT q.endpoint_id, q.event_id, q.event_created_at AS created_at) AS own
          CROSS JOIN LATERAL ({outdating}) AS outdating
          WHERE (q.event_type = 'RepositoryPushed' OR starts_with(q.event_type, 'surehook.relay.'))
            AND (q.ordering_key = q.event_id::text OR NOT {BLOCKS_LANE})
          LIMIT 200"
    )
}
