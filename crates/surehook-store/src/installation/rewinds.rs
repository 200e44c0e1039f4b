//! Compares the database with what a data directory has recorded of it, and remembers that it went back in time.
//!
//! A record is written after the commit that it describes. A crash or a failover to a synchronous standby therefore never
//! leaves the database behind it.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Session, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// What a data directory has last seen of its database. It is stored, so field names must not change.
#[derive(Debug, Serialize, Deserialize)]
pub struct DatabaseRecord {
    pub installation_id: Uuid,
    generation: i64,
    /// Without those that a watch or a forge connection would add again by itself.
    pub repositories: Vec<RecordedRepository>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct RecordedRepository {
    pub repository_id: Uuid,
    pub name: String,
    /// Set if it was imported. Only for display.
    pub path: Option<String>,
}

/// Notes what the database lacks of the `earlier` record, and returns the record that replaces it. May be repeated.
pub async fn compare(
    database: &Database,
    storage_id: Uuid,
    earlier: Option<DatabaseRecord>,
) -> Result<DatabaseRecord, DatabaseError> {
    let session = database.session().await?;
    settle_replaced(&session).await?;
    let mut repositories = recordable(&session, storage_id).await?;
    let listed: HashSet<Uuid> = repositories.iter().map(|repository| repository.repository_id).collect();
    let earlier_id = earlier.as_ref().map(|record| record.installation_id);
    let earlier_generation = earlier.as_ref().map_or(0, |record| record.generation);
    let mut has_lost_repositories = false;
    for repository in earlier.into_iter().flat_map(|record| record.repositories) {
        if !listed.contains(&repository.repository_id) && note_if_missing(&session, storage_id, &repository).await? {
            has_lost_repositories = true;
            repositories.push(repository);
        }
    }
    statement!(
        ADVANCE_GENERATION = "
        UPDATE surehook_installation
           SET generation = greatest(generation, $2) + 1,
               rewound_at = CASE WHEN $3 OR generation < $2 OR installation_id <> $1 THEN now() ELSE rewound_at END
        RETURNING installation_id, generation, coalesce(rewound_at = now(), false) AS is_rewound"
    );
    let row =
        session.fetch_one(&ADVANCE_GENERATION, &[&earlier_id, &earlier_generation, &has_lost_repositories]).await?;
    if row.try_get("is_rewound")? {
        tracing::error!("the database went back in time: it has lost changes that this data directory had seen");
    }
    Ok(read_row!(row => DatabaseRecord { installation_id, generation; repositories }))
}

/// The missing repositories by name, if there are any or the database went back in time during the last day.
pub async fn unsettled(database: &Database) -> Result<Option<Vec<RecordedRepository>>, DatabaseError> {
    let session = database.session().await?;
    statement!(
        LIST_UNSETTLED = "
        SELECT repository_id, name, path FROM missing_repositories WHERE NOT is_settled ORDER BY name"
    );
    let missing = session.fetch_all(&LIST_UNSETTLED, &[]).await?.iter().map(from_row).collect::<Result<Vec<_>, _>>()?;
    statement!(FIND_RECENT_REWIND = "SELECT FROM surehook_installation WHERE rewound_at > now() - interval '1 day'");
    let is_recent = session.fetch_optional(&FIND_RECENT_REWIND, &[]).await?.is_some();
    Ok((is_recent || !missing.is_empty()).then_some(missing))
}

/// Gives up whatever the database has lost. Idempotent.
pub async fn settle_all(database: &Database) -> Result<(), DatabaseError> {
    statement!(
        SETTLE_ALL = "
        WITH settled AS (UPDATE missing_repositories SET is_settled = true WHERE NOT is_settled)
        UPDATE surehook_installation SET rewound_at = NULL"
    );
    database.session().await?.run(&SETTLE_ALL, &[]).await.map(drop)
}

/// Whether this installation has lost the repository, which may therefore be imported again under its id.
pub async fn is_missing(database: &Database, repository_id: Uuid) -> Result<bool, DatabaseError> {
    statement!(FIND_MISSING = "SELECT FROM missing_repositories WHERE repository_id = $1");
    Ok(database.session().await?.fetch_optional(&FIND_MISSING, &[&repository_id]).await?.is_some())
}

/// Settles the repositories that were added again. An operator who does that has seen the alert.
async fn settle_replaced(session: &Session) -> Result<(), DatabaseError> {
    statement!(
        SETTLE_REPLACED = "
        WITH settled AS (
            UPDATE missing_repositories AS m SET is_settled = true
             WHERE NOT is_settled
               AND EXISTS (SELECT FROM repositories AS r
                            WHERE r.state IN ('active', 'unavailable', 'held')
                              AND (r.repository_id = m.repository_id OR r.path = m.path
                                   OR (m.path IS NULL AND r.name = m.name)))
            RETURNING 1)
        UPDATE surehook_installation SET rewound_at = NULL WHERE EXISTS (SELECT FROM settled)"
    );
    session.run(&SETTLE_REPLACED, &[]).await.map(drop)
}

/// Includes the missing repositories, in case the database goes back again.
async fn recordable(session: &Session, storage_id: Uuid) -> Result<Vec<RecordedRepository>, DatabaseError> {
    statement!(
        LIST_RECORDABLE = "
        SELECT repository_id, name, CASE WHEN origin = 'imported' THEN path END AS path
          FROM repositories AS r
         WHERE storage_id = $1 AND state IN ('active', 'unavailable', 'held') AND watch_id IS NULL
           AND NOT EXISTS (SELECT FROM remotes AS m
                            WHERE m.repository_id = r.repository_id AND m.connection_id IS NOT NULL)
        UNION ALL
        SELECT repository_id, name, path FROM missing_repositories WHERE storage_id = $1 AND NOT is_settled"
    );
    session.fetch_all(&LIST_RECORDABLE, &[&storage_id]).await?.iter().map(from_row).collect()
}

/// Returns whether the repository is newly missing. One that was deleted or detached keeps its row, and is not.
async fn note_if_missing(
    session: &Session,
    storage_id: Uuid,
    repository: &RecordedRepository,
) -> Result<bool, DatabaseError> {
    statement!(
        RECORD_MISSING = "
        INSERT INTO missing_repositories (repository_id, storage_id, name, path)
        SELECT $1::uuid, $2::uuid, $3::text, $4::bytea
         WHERE NOT EXISTS (SELECT FROM repositories WHERE repository_id = $1)
            ON CONFLICT (repository_id) DO NOTHING"
    );
    let path = repository.path.as_deref().map(str::as_bytes);
    Ok(session.run(&RECORD_MISSING, &[&repository.repository_id, &storage_id, &repository.name, &path]).await? > 0)
}

fn from_row(row: &Row) -> Result<RecordedRepository, DatabaseError> {
    let path = row.try_get::<_, Option<&[u8]>>("path")?.map(|path| String::from_utf8_lossy(path).into_owned());
    Ok(read_row!(row => RecordedRepository { repository_id, name; path }))
}
