//! The table `forge_pull_requests`: the state of each pull request that was last relayed.

use std::collections::BTreeMap;

use jiff::Timestamp;
use surehook_core::model::forges::comparison::{PullSource, PullState, RecordedPull};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// Identifies a pull request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PullKey {
    pub connection_id: Uuid,
    /// The id of its repository in the forge.
    pub upstream_id: i64,
    pub number: i64,
}

/// A pull request whose missing event could not be built.
pub struct UnsentPull {
    pub connection_id: Uuid,
    pub repository: String,
    pub number: i64,
    pub error: String,
}

/// Reads a pull request, and locks it until the transaction ends, even if it has no row yet.
pub async fn lock(transaction: &Transaction<'_>, key: PullKey) -> Result<Option<RecordedPull>, DatabaseError> {
    let PullKey { connection_id, upstream_id, number } = key;
    let name = format!("pull request {connection_id}/{upstream_id}/{number}");
    statement!(LOCK_PULL = "SELECT pg_advisory_xact_lock(hashtextextended($1, 0))");
    transaction.run(&LOCK_PULL, &[&name]).await?;
    statement!(
        FIND_PULL = "
        SELECT {PULL_COLUMNS}
          FROM forge_pull_requests WHERE connection_id = $1 AND upstream_id = $2 AND number = $3",
        PULL_COLUMNS
    );
    let row = transaction.fetch_optional(&FIND_PULL, &[&connection_id, &upstream_id, &number]).await?;
    row.as_ref().map(from_row).transpose()
}

/// Those of `listed` that are recorded.
pub async fn find(
    client: &impl Sql,
    connection_id: Uuid,
    listed: &[PullKey],
) -> Result<BTreeMap<PullKey, RecordedPull>, DatabaseError> {
    statement!(
        FIND_LISTED_PULLS = "
        SELECT upstream_id, number, {PULL_COLUMNS}
          FROM forge_pull_requests
         WHERE connection_id = $1 AND (upstream_id, number) IN (SELECT unnest($2::bigint[]), unnest($3::bigint[]))",
        PULL_COLUMNS
    );
    let upstream_ids = Vec::from_iter(listed.iter().map(|key| key.upstream_id));
    let numbers = Vec::from_iter(listed.iter().map(|key| key.number));
    let read = |row: &Row| Ok((read_row!(row => PullKey { upstream_id, number; connection_id }), from_row(row)?));
    client.fetch_all(&FIND_LISTED_PULLS, &[&connection_id, &upstream_ids, &numbers]).await?.iter().map(read).collect()
}

/// Stores the state of a locked pull request. `error` says why its event could not be built.
pub async fn save(
    transaction: &Transaction<'_>,
    key: PullKey,
    state: &PullState,
    source: PullSource,
    error: Option<&str>,
) -> Result<(), DatabaseError> {
    statement!(
        SAVE_PULL = "
        INSERT INTO forge_pull_requests AS p
               (connection_id, upstream_id, number, head, is_open, updated_at, source, error, is_draft,
                reconstructed_until)
        VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, CASE WHEN $7::text = 'reconstructed' THEN $6::timestamptz END)
            ON CONFLICT (connection_id, upstream_id, number) DO UPDATE
           SET head = $4, is_open = $5, updated_at = $6, source = $7, error = $8, is_draft = $9,
               recorded_at = clock_timestamp(), compared_until = NULL, is_absent = false,
               reconstructed_until = coalesce(excluded.reconstructed_until, p.reconstructed_until)"
    );
    let PullKey { connection_id, upstream_id, number } = key;
    let PullState { head, is_open, is_draft, updated_at } = state;
    let source = <&str>::from(source);
    transaction
        .run(&SAVE_PULL, &[&connection_id, &upstream_id, &number, head, is_open, updated_at, &source, &error, is_draft])
        .await
        .map(drop)
}

/// Records the last change of a locked pull request that has been compared. `None` has it compared again.
pub async fn set_compared(
    transaction: &Transaction<'_>,
    key: PullKey,
    until: Option<Timestamp>,
) -> Result<(), DatabaseError> {
    statement!(
        SET_COMPARED = "
        UPDATE forge_pull_requests SET compared_until = $4
         WHERE connection_id = $1 AND upstream_id = $2 AND number = $3"
    );
    transaction.run(&SET_COMPARED, &[&key.connection_id, &key.upstream_id, &key.number, &until]).await.map(drop)
}

/// Records whether the forge has denied that a locked pull request exists. The sweep does not look for such a one.
pub async fn set_absent(transaction: &Transaction<'_>, key: PullKey, is_absent: bool) -> Result<(), DatabaseError> {
    statement!(
        SET_ABSENT = "
        UPDATE forge_pull_requests SET is_absent = $4
         WHERE connection_id = $1 AND upstream_id = $2 AND number = $3 AND is_absent <> $4"
    );
    transaction.run(&SET_ABSENT, &[&key.connection_id, &key.upstream_id, &key.number, &is_absent]).await.map(drop)
}

/// The pull requests of followed repositories whose events could not be built in the last day, newest first.
pub async fn unsent(client: &impl Sql) -> Result<Vec<UnsentPull>, DatabaseError> {
    statement!(
        LIST_UNSENT = "
        SELECT connection_id, r.name AS repository, p.number, p.error
          FROM forge_pull_requests AS p
          JOIN remotes AS m USING (connection_id, upstream_id)
          JOIN repositories AS r USING (repository_id)
         WHERE p.error IS NOT NULL AND p.recorded_at > now() - interval '1 day' AND m.stopped IS NULL
         ORDER BY p.recorded_at DESC"
    );
    let read = |row: &Row| Ok(read_row!(row => UnsentPull { connection_id, repository, number, error }));
    client.fetch_all(&LIST_UNSENT, &[]).await?.iter().map(read).collect()
}

/// Deletes the pull requests that have not changed for two weeks, unless they are open and being compared.
pub async fn remove_expired(client: &impl Sql) -> Result<(), DatabaseError> {
    statement!(
        DELETE_EXPIRED = "
        DELETE FROM forge_pull_requests AS p
         WHERE recorded_at < now() - interval '14 days'
           AND NOT (is_open AND EXISTS (
                   SELECT FROM forge_comparisons AS c JOIN remotes AS m USING (connection_id)
                    WHERE c.connection_id = p.connection_id AND m.upstream_id = p.upstream_id
                      AND c.selections <> '{}' AND m.stopped IS DISTINCT FROM 'gone'))"
    );
    client.run(&DELETE_EXPIRED, &[]).await.map(drop)
}

/// The columns of a [`RecordedPull`], from `forge_pull_requests`.
const PULL_COLUMNS: &str =
    "head, is_open, is_draft, updated_at, source, recorded_at, reconstructed_until, compared_until";

fn from_row(row: &Row) -> Result<RecordedPull, DatabaseError> {
    Ok(read_row!(row => RecordedPull {
        recorded_at, reconstructed_until, compared_until;
        state: read_row!(row => PullState { head, is_open, is_draft, updated_at }),
        source: row.try_get::<_, &str>("source")?.parse().unwrap_or(PullSource::Hook),
    }))
}
