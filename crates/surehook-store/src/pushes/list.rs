//! Pages through pushes and the heads of pull requests, without reading the other events between them.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::session::Params;
use surehook_outbox::store::{Database, DatabaseError, Plan};
use uuid::Uuid;

use super::search::REPOSITORIES_PROBED_MAX;

/// A position in the list, which is in descending order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PushKey {
    pub created_at: Timestamp,
    /// Orders the pushes that were captured together. Empty for a pull request.
    pub padded_sequence: String,
    pub event_id: Uuid,
}

impl PushKey {
    /// The position after all entries of this time.
    pub fn before(created_at: Timestamp) -> Self {
        Self { created_at, padded_sequence: String::new(), event_id: Uuid::nil() }
    }
}

/// The first `limit` keys that follow `after`, of these repositories or of all.
pub async fn keys(
    database: &Database,
    repository_ids: Option<&[String]>,
    after: Option<&PushKey>,
    limit: i64,
) -> Result<Vec<PushKey>, DatabaseError> {
    let is_selected = "created_at <= coalesce($2::timestamptz, 'infinity')
        AND ((created_at, padded_sequence, event_id) < ($2, $3::text, $4::uuid)) IS NOT FALSE
        AND ($5::text[] IS NULL OR aggregate_id = ANY ($5))";
    let columns = "created_at, padded_sequence, event_id";
    let pushes = format!("SELECT {columns} FROM surehook_push_events WHERE {is_selected}");
    let heads = format!(
        "SELECT {columns}
           FROM pull_request_changes, LATERAL (SELECT ''::text AS padded_sequence, repository_id::text AS aggregate_id) AS c
          WHERE change IN ('updated', 'resumed') AND {is_selected}"
    );
    let newest = "ORDER BY created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES";
    let source = if repository_ids.is_some_and(|ids| ids.len() <= REPOSITORIES_PROBED_MAX) {
        // Only the index by sequence has a repository's pushes without its other events. With `=` instead of the range,
        // the planner can read the pull requests of all repositories by time.
        format!(
            "unnest($5::text[]) AS id, LATERAL (
                 ({pushes} AND event_type = '{EVENT_TYPE}' AND aggregate_id = id AND padded_sequence > ''
                   ORDER BY padded_sequence DESC LIMIT $1::bigint)
                 UNION ALL ({heads} AND head_sha <> '' AND repository_id BETWEEN id::uuid AND id::uuid
                             ORDER BY repository_id DESC, created_at DESC FETCH FIRST ($1::bigint) ROWS WITH TIES))"
        )
    } else {
        format!(
            r#"(({pushes} AND event_type COLLATE "C" = '{EVENT_TYPE}' AND octet_length(event_type) > 0 {newest})
                UNION ALL ({heads} {newest}))"#
        )
    };
    let sql = format!(
        "SELECT created_at, coalesce(padded_sequence, '') AS padded_sequence, event_id FROM {source} AS listed
          ORDER BY 1 DESC, 2 DESC, 3 DESC LIMIT $1"
    );
    let at = after.map(|key| key.created_at);
    let sequence = after.map(|key| key.padded_sequence.as_str());
    let event_id = after.map(|key| key.event_id);
    let params: Params<'_> = &[&limit, &at, &sequence, &event_id, &repository_ids];
    let rows = Plan::Indexed.query(database, &sql, params).await?;
    rows.iter().map(|row| Ok(read_row!(row => PushKey { created_at, padded_sequence, event_id }))).collect()
}
