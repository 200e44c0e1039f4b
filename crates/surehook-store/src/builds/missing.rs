//! Reads the builds that are missing, for their alerts.

use jiff::Timestamp;
use surehook_outbox::internal::endpoints::BuildDeadline;
use surehook_outbox::internal::failures::REF_CLASS;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::{DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

/// The missing builds of one repository and class of refs at one endpoint that have started, or those that have not.
#[derive(Clone, Debug)]
pub struct Misses {
    pub endpoint_id: Uuid,
    pub repository_id: Uuid,
    pub repository: String,
    pub ref_class: Option<String>,
    pub has_started: bool,
    /// When the first of them started.
    pub first_started_at: Option<Timestamp>,
    pub builds: i64,
    pub newest_event_id: Uuid,
    pub newest_delivered_at: Timestamp,
    /// When the last build that worked began, of those that began before the newest missing one was delivered.
    pub worked_at: Option<Timestamp>,
}

/// The missing builds of these endpoints, by endpoint and newest first.
///
/// A build has worked if it has a result, or has started and needs none. A status from well before the delivery does
/// not show that the CI server works now.
pub async fn list(client: &impl Sql, deadlines: &[BuildDeadline]) -> Result<Vec<Misses>, DatabaseError> {
    let sql = format!(
        "SELECT endpoint_id, repository_id, r.name AS repository, has_started, first_started_at, builds, newest_event_id,
               newest_delivered_at, ref_class,
               (SELECT greatest(w.started_at, w.delivered_at) FROM expected_builds AS w
                 WHERE w.repository_id = m.repository_id AND w.endpoint_id = m.endpoint_id AND w.started_at IS NOT NULL
                   AND greatest(w.started_at, w.delivered_at) <= m.newest_delivered_at
                   AND w.started_at > w.delivered_at - interval '1 minute'
                   AND (w.state = 'finished' OR w.state = 'running' AND d.needs_no_result)
                 ORDER BY 1 DESC LIMIT 1) AS worked_at
          FROM (SELECT endpoint_id, repository_id, started_at IS NOT NULL AS has_started, {REF_CLASS} AS ref_class, count(*) AS builds,
                       (array_agg(event_id ORDER BY delivered_at DESC, sequence DESC))[1] AS newest_event_id,
                       max(delivered_at) AS newest_delivered_at, min(started_at) AS first_started_at
                  FROM expected_builds AS failed WHERE state = 'missing' GROUP BY 1, 2, 3, 4) AS m
          JOIN unnest($1::uuid[], $2::boolean[]) AS d (endpoint_id, needs_no_result) USING (endpoint_id)
          JOIN repositories AS r USING (repository_id)
         ORDER BY endpoint_id, newest_delivered_at DESC, r.name");
    let ids = Vec::from_iter(deadlines.iter().map(|deadline| deadline.endpoint_id));
    let needs_no_result = Vec::from_iter(deadlines.iter().map(|deadline| deadline.result_within_s.is_none()));
    let read = |row: &Row| {
        Ok(read_row!(row => Misses {
            endpoint_id, repository_id, repository, has_started, builds, newest_event_id, newest_delivered_at, worked_at,
            first_started_at, ref_class,
        }))
    };
    client.query(&sql, &[&ids, &needs_no_result]).await?.iter().map(read).collect()
}
