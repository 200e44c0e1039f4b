//! Reads and writes the table `deployment_ledgers`, and finds the pushes that a ledger lacks.

use jiff::Timestamp;
use surehook_core::model::proof::Ledger;
use surehook_core::text::text;
use surehook_runtime::postgres::reader_plans::fetch_planned;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{Database, DatabaseError, Plan, RunStatement as _, statement};
use uuid::Uuid;

use super::DeployedRef;
use crate::builds::sql::events::IS_PUSH_TO_REF;

/// A new ledger looks back over this many pushes.
const FIRST_PUSHES_MAX: u32 = 1_000;
/// Only a ledger that is further behind, as after a pause, lists all of the ref's pushes.
const USUAL_LAG_MAX: i64 = 100;

/// A row of `deployment_ledgers`.
pub(in crate::deployments) struct StoredLedger {
    pub(in crate::deployments) ledger: Ledger,
    pub(in crate::deployments) dismissed: Vec<Uuid>,
}

/// A push that a ledger has yet to enter.
pub(in crate::deployments) struct NewPush {
    pub(in crate::deployments) sequence: i64,
    pub(in crate::deployments) event_id: Uuid,
}

impl DeployedRef {
    /// A ledger that cannot be read is an error, because a new one would release its debts.
    pub(in crate::deployments) async fn ledger(
        &self,
        database: &Database,
    ) -> Result<Option<StoredLedger>, DatabaseError> {
        statement!(
            READ_LEDGER = "
            SELECT ledger::text, dismissed_event_ids FROM deployment_ledgers
             WHERE endpoint_id = $1 AND repository_id = $2 AND ref = $3"
        );
        let params: Params<'_> = &[&self.endpoint_id, &self.repository_id, &self.name];
        let Some(row) = database.session().await?.fetch_optional(&READ_LEDGER, params).await? else { return Ok(None) };
        let ledger = serde_json::from_str(row.try_get(0)?)
            .map_err(|error| DatabaseError::Unsuitable(format!("invalid row in deployment_ledgers: {error}")))?;
        Ok(Some(StoredLedger { ledger, dismissed: row.try_get(1)? }))
    }

    /// `dismissed` are the dismissals that the ledger has entered.
    pub(in crate::deployments) async fn save_ledger(
        &self,
        database: &Database,
        ledger: &Ledger,
        dismissed: &[Uuid],
    ) -> Result<(), DatabaseError> {
        statement!(
            SAVE_LEDGER = "
            INSERT INTO deployment_ledgers AS l (endpoint_id, repository_id, ref, ledger)
            SELECT endpoint_id, repository_id, ref, $4::text::jsonb FROM deployments
             WHERE endpoint_id = $1 AND repository_id = $2 AND ref = $3
                ON CONFLICT (endpoint_id, repository_id, ref) DO UPDATE
               SET ledger = excluded.ledger,
                   dismissed_event_ids = ARRAY(SELECT id FROM unnest(l.dismissed_event_ids) AS id WHERE id <> ALL ($5))"
        );
        let document = serde_json::json!(ledger).to_string();
        let params: Params<'_> = &[&self.endpoint_id, &self.repository_id, &self.name, &document, &dismissed];
        database.session().await?.run(&SAVE_LEDGER, params).await.map(drop)
    }

    /// The number after which the pushes begin that the endpoint was offered, and has not got. `None` if it was offered
    /// none.
    pub(in crate::deployments) async fn ledger_start(&self, database: &Database) -> Result<Option<i64>, DatabaseError> {
        statement!(FIND_LEDGER_START = include_str!("ledger_start.sql"), IS_PUSH_TO_REF, FIRST_PUSHES_MAX);
        let name = text(&self.name).into_bytes();
        let params: Params<'_> = &[&self.repository_id, &Timestamp::UNIX_EPOCH, &name, &self.endpoint_id];
        let Some(row) = fetch_planned(Plan::Indexed, database, &FIND_LEDGER_START, params).await?.pop() else {
            return Ok(None);
        };
        let first_offered = sequence_of(row.try_get(0)?);
        let last_sent = sequence_of(row.try_get(1)?);
        Ok(last_sent.or(first_offered.map(|sequence| sequence - 1)))
    }

    /// The ref's pushes whose numbers are above `after`, up to `last`, oldest first.
    pub(in crate::deployments) async fn pushes_between(
        &self,
        database: &Database,
        after: i64,
        last: i64,
    ) -> Result<Vec<NewPush>, DatabaseError> {
        let mut pushes = self.newest_pushes(database, USUAL_LAG_MAX).await?;
        if pushes.len() as i64 >= USUAL_LAG_MAX && pushes.iter().all(|push| push.sequence > after) {
            pushes = self.newest_pushes(database, i32::MAX.into()).await?;
        }
        pushes.retain(|push| push.sequence > after && push.sequence <= last);
        pushes.sort_by_key(|push| push.sequence);
        Ok(pushes)
    }

    async fn newest_pushes(&self, database: &Database, count: i64) -> Result<Vec<NewPush>, DatabaseError> {
        statement!(
            LIST_NEWEST_PUSHES = "
            SELECT event_id, padded_sequence FROM surehook_push_events WHERE {IS_PUSH_TO_REF}
             ORDER BY created_at DESC FETCH FIRST ($4::bigint) ROWS WITH TIES",
            IS_PUSH_TO_REF
        );
        let name = text(&self.name).into_bytes();
        let params: Params<'_> = &[&self.repository_id, &Timestamp::UNIX_EPOCH, &name, &count];
        let mut pushes = Vec::new();
        for row in fetch_planned(Plan::Indexed, database, &LIST_NEWEST_PUSHES, params).await? {
            if let Some(sequence) = sequence_of(row.try_get(1)?) {
                pushes.push(NewPush { sequence, event_id: row.try_get(0)? });
            }
        }
        Ok(pushes)
    }
}

/// An application can publish anything as a push.
fn sequence_of(padded: Option<&str>) -> Option<i64> {
    padded?.parse().ok()
}
