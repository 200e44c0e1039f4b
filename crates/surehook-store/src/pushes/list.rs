//! Pages through pushes and the heads of pull requests, without reading the other events between them.
//!
//! The list merges two tables, newest first. A page has only keys: the caller loads their events, and passes the last
//! key to get the next page. Both statements take about a page from each source, and then sort and cut the union.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_core::model::pushes::payload::EVENT_TYPE;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Fragment, Plan, fragment, read_row, statement};
use uuid::Uuid;

use super::search::REPOSITORIES_PROBED_MAX;

/// Whether an entry follows the previous page, and belongs to one of the repositories.
const IS_SELECTED: Fragment = fragment!(include_str!("sql/list_is_selected.sql"));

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

/// The first `limit` keys that follow `after`, of these repositories or of all. Without `after`, the newest.
pub async fn keys(
    database: &Database,
    repository_ids: Option<&[String]>,
    after: Option<&PushKey>,
    limit: i64,
) -> Result<Vec<PushKey>, DatabaseError> {
    statement!(LIST_BY_REPOSITORY = include_str!("sql/list_by_repository.sql"), IS_SELECTED, EVENT_TYPE);
    statement!(LIST_BY_TIME = include_str!("sql/list_by_time.sql"), IS_SELECTED, EVENT_TYPE);
    // A lookup for each repository pays off only if there are few.
    let statement = match repository_ids {
        Some(ids) if ids.len() <= REPOSITORIES_PROBED_MAX => &LIST_BY_REPOSITORY,
        _ => &LIST_BY_TIME,
    };
    let at = after.map(|key| key.created_at);
    let sequence = after.map(|key| key.padded_sequence.as_str());
    let event_id = after.map(|key| key.event_id);
    let params: Params<'_> = &[&limit, &at, &sequence, &event_id, &repository_ids];
    // This plan disables sequential and bitmap scans, so each source is read in the order of its index.
    let rows = fetch_planned(Plan::Indexed, database, statement, params).await?;
    rows.iter().map(|row| Ok(read_row!(row => PushKey { created_at, padded_sequence, event_id }))).collect()
}
