//! The table `repository_refs`, which holds the cursors, and the locking of a capture's transaction.

use std::collections::{BTreeMap, HashMap};

use gix::ObjectId;
use surehook_core::model::repositories::cursor::{Cursor, Position};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Transaction, statement};
use tokio_postgres::Row;
use uuid::Uuid;

/// The longest ref name that is captured. The index on the cursors cannot hold much longer keys.
pub const REF_NAME_BYTES_MAX: usize = 1_000;

/// The longest wait for a lock in a capture's transaction.
pub(crate) const LOCK_TIMEOUT: &str = "10s";

/// An ordinary push is compared with this many other refs, so that its cost does not grow with their number.
const RECENT_REFS_MAX: u32 = 100;

/// A row of `repository_refs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefRow {
    /// The last captured state.
    pub cursor: Cursor,
    /// The reason why the ref's events were rejected, if they were.
    pub set_aside: Option<String>,
}

/// The change that one ref update makes to its cursor.
pub struct Advance<'a> {
    pub name: &'a [u8],
    pub before: ObjectId,
    pub after: ObjectId,
    /// The number of the update within its ref.
    pub seq: i64,
    pub position: Position,
}

/// The cursors of a repository.
pub async fn read_refs(client: &impl Sql, repository_id: Uuid) -> Result<BTreeMap<Vec<u8>, RefRow>, DatabaseError> {
    statement!(
        READ_REFS = "
        SELECT {REF_COLUMNS}
          FROM repository_refs
         WHERE repository_id = $1",
        REF_COLUMNS
    );
    from_rows(client.fetch_all(&READ_REFS, &[&repository_id]).await?)
}

/// The cursors of these refs.
pub async fn read_named_refs(
    client: &impl Sql,
    repository_id: Uuid,
    names: &[Vec<u8>],
) -> Result<BTreeMap<Vec<u8>, RefRow>, DatabaseError> {
    statement!(
        READ_NAMED_REFS = "SELECT {REF_COLUMNS} FROM repository_refs WHERE repository_id = $1 AND ref = ANY ($2)",
        REF_COLUMNS
    );
    from_rows(client.fetch_all(&READ_NAMED_REFS, &[&repository_id, &names]).await?)
}

/// The cursors of these refs, and of the most recently updated ones, whose commits a push may merge.
pub async fn read_named_and_recent_refs(
    client: &impl Sql,
    repository_id: Uuid,
    names: &[Vec<u8>],
) -> Result<BTreeMap<Vec<u8>, RefRow>, DatabaseError> {
    // The condition on `updated_at` is that of the index.
    statement!(
        READ_NAMED_AND_RECENT_REFS = "
        SELECT {REF_COLUMNS}
          FROM repository_refs
         WHERE repository_id = $1 AND ref = ANY ($2)
         UNION ALL
       (SELECT {REF_COLUMNS}
          FROM repository_refs
         WHERE repository_id = $1 AND updated_at > '-infinity'
         ORDER BY updated_at DESC LIMIT {RECENT_REFS_MAX})",
        REF_COLUMNS,
        RECENT_REFS_MAX
    );
    from_rows(client.fetch_all(&READ_NAMED_AND_RECENT_REFS, &[&repository_id, &names]).await?)
}

/// The name of a ref and the columns of its [`RefRow`], from `repository_refs`.
const REF_COLUMNS: &str = "ref, value, seq, log_offset, log_line_hash, log_birth_hash, set_aside";

fn from_rows(rows: Vec<Row>) -> Result<BTreeMap<Vec<u8>, RefRow>, DatabaseError> {
    let mut refs = BTreeMap::new();
    for row in rows {
        let value: &[u8] = row.try_get("value")?;
        let value = ObjectId::try_from(value)
            .map_err(|_| DatabaseError::Unsuitable("a ref's value has an unknown length".into()))?;
        let offset: Option<i64> = row.try_get("log_offset")?;
        let hash = |column: &str| -> Result<Option<[u8; 32]>, tokio_postgres::Error> {
            Ok(row.try_get::<_, Option<&[u8]>>(column)?.and_then(|hash| hash.try_into().ok()))
        };
        let line_hash = hash("log_line_hash")?;
        let birth_hash = hash("log_birth_hash")?;
        let position = offset.and_then(|offset| u64::try_from(offset).ok()).map(|offset| Position {
            offset,
            line_hash,
            birth_hash,
        });
        let cursor = Cursor { value, place: position, seq: row.try_get("seq")? };
        refs.insert(row.try_get("ref")?, RefRow { cursor, set_aside: row.try_get("set_aside")? });
    }
    Ok(refs)
}

/// Limits lock waits in this transaction. A statement that exceeds the limit fails with SQLSTATE 55P03.
pub async fn bound_lock_waits(transaction: &Transaction<'_>) -> Result<(), DatabaseError> {
    statement!(SET_LOCK_TIMEOUT = "SET LOCAL lock_timeout = '{LOCK_TIMEOUT}'", LOCK_TIMEOUT);
    transaction.run(&SET_LOCK_TIMEOUT, &[]).await.map(drop)
}

/// Whether the statement failed because of a concurrent transaction, so that a retry may succeed.
pub fn is_contention(error: &DatabaseError) -> bool {
    error.sqlstate().is_some_and(|code| code.starts_with("40") || code == "55P03")
}

/// Locks the repository's row, which serializes the numbering of its events, until the transaction ends.
pub async fn lock(transaction: &Transaction<'_>, repository_id: Uuid) -> Result<(), DatabaseError> {
    statement!(LOCK_REPOSITORY = "SELECT FROM repositories WHERE repository_id = $1 FOR NO KEY UPDATE");
    transaction.run(&LOCK_REPOSITORY, &[&repository_id]).await?;
    Ok(())
}

/// The outcome of [`advance_refs`].
#[derive(PartialEq, Eq)]
pub enum Advanced {
    All,
    /// A cursor has moved since it was read. The caller must roll back.
    Raced,
}

/// Advances each cursor, provided that it is still at the start of its ref's first update.
pub async fn advance_refs(
    transaction: &Transaction<'_>,
    repository_id: Uuid,
    updates: &[Advance<'_>],
) -> Result<Advanced, DatabaseError> {
    let mut first: BTreeMap<&[u8], &Advance<'_>> = BTreeMap::new();
    let mut last: BTreeMap<&[u8], &Advance<'_>> = BTreeMap::new();
    for update in updates {
        first.entry(update.name).or_insert(update);
        last.insert(update.name, update);
    }
    let names: Vec<&[u8]> = last.keys().copied().collect();
    let read: Vec<i64> = first.values().map(|update| update.seq - 1).collect();
    let before: Vec<&[u8]> = first.values().map(|update| update.before.as_slice()).collect();
    let values: Vec<&[u8]> = last.values().map(|update| update.after.as_slice()).collect();
    let seqs: Vec<i64> = last.values().map(|update| update.seq).collect();
    let (offsets, hashes, births) = positions(last.values().map(|update| update.position));
    statement!(ADVANCE_REFS = include_str!("sql/cursors_advance.sql"));
    let rows = transaction
        .fetch_all(&ADVANCE_REFS, &[&repository_id, &names, &read, &before, &values, &seqs, &offsets, &hashes, &births])
        .await?;
    for row in &rows {
        // Only a ref's first update may create its cursor. Otherwise a restore removed the cursor after it was read.
        if row.try_get("inserted")? && first[row.try_get::<_, &[u8]>("ref")?].seq != 1 {
            return Ok(Advanced::Raced);
        }
    }
    Ok(if rows.len() == names.len() { Advanced::All } else { Advanced::Raced })
}

pub(crate) type Hashes = Vec<Option<Vec<u8>>>;

/// Positions as columns: offsets, line hashes and birth hashes.
pub(crate) fn positions(positions: impl Iterator<Item = Position>) -> (Vec<i64>, Hashes, Hashes) {
    let values = positions.map(|Position { offset, line_hash, birth_hash }| {
        (i64::try_from(offset).unwrap_or(i64::MAX), line_hash.map(Vec::<u8>::from), birth_hash.map(Vec::<u8>::from))
    });
    values.collect()
}

/// Saves the cursor positions in rewritten reflogs. Skips cursors that have advanced meanwhile.
pub async fn move_positions(
    client: &impl Sql,
    repository_id: Uuid,
    moved: &[(&[u8], i64, Position)],
) -> Result<(), DatabaseError> {
    let names: Vec<&[u8]> = moved.iter().map(|(name, _, _)| *name).collect();
    let seqs: Vec<i64> = moved.iter().map(|(_, seq, _)| *seq).collect();
    let (offsets, hashes, births) = positions(moved.iter().map(|(_, _, position)| *position));
    statement!(
        MOVE_POSITIONS = "
        UPDATE repository_refs AS r
           SET log_offset = s.log_offset, log_line_hash = s.log_line_hash, log_birth_hash = s.log_birth_hash
          FROM unnest($2::bytea[], $3::bigint[], $4::bigint[], $5::bytea[], $6::bytea[])
               AS s (ref, seq, log_offset, log_line_hash, log_birth_hash)
         WHERE r.repository_id = $1 AND r.ref = s.ref AND r.seq = s.seq"
    );
    client.run(&MOVE_POSITIONS, &[&repository_id, &names, &seqs, &offsets, &hashes, &births]).await?;
    Ok(())
}

/// Like [`move_positions`], and takes a number of each cursor, so that a capture that has already read it starts again.
pub async fn realign(
    client: &impl Sql,
    repository_id: Uuid,
    cursors: &BTreeMap<Vec<u8>, Cursor>,
) -> Result<(), DatabaseError> {
    let names: Vec<&[u8]> = cursors.keys().map(Vec::as_slice).collect();
    let seqs: Vec<i64> = cursors.values().map(|cursor| cursor.seq).collect();
    let (offsets, hashes, births) = positions(cursors.values().map(|cursor| cursor.place.unwrap_or(Position::START)));
    statement!(
        REALIGN_CURSORS = "
        UPDATE repository_refs AS r
           SET seq = r.seq + 1, log_offset = s.log_offset, log_line_hash = s.log_line_hash,
               log_birth_hash = s.log_birth_hash
          FROM unnest($2::bytea[], $3::bigint[], $4::bigint[], $5::bytea[], $6::bytea[])
               AS s (ref, seq, log_offset, log_line_hash, log_birth_hash)
         WHERE r.repository_id = $1 AND r.ref = s.ref AND r.seq = s.seq"
    );
    client.run(&REALIGN_CURSORS, &[&repository_id, &names, &seqs, &offsets, &hashes, &births]).await?;
    Ok(())
}

/// The old and new values in the events of these refs since a Unix time.
pub async fn sent_values(
    client: &impl Sql,
    repository_id: Uuid,
    names: &[Vec<u8>],
    since_seconds: i64,
) -> Result<HashMap<Vec<u8>, Vec<ObjectId>>, DatabaseError> {
    // Both values are in these 170 bytes, so the commits that follow need not be read.
    // The join builds the key of the index `outbox_events_by_repository_ref`, which cuts a name at 500 characters.
    statement!(
        READ_SENT_VALUES = r#"
        SELECT n.name, substr(e.payload, position(',"before":' IN e.payload), 170)
          FROM unnest($2::bytea[], $3::bytea[]) AS n (name, text)
          JOIN surehook_push_events AS e
            ON e.repository_ref = $1::uuid::text || ' ' || left(convert_from(n.text, getdatabaseencoding()), 500)
         WHERE e.event_type = 'RepositoryPushed' AND e.created_at >= to_timestamp($4::bigint)"#
    );
    let texts: Vec<Vec<u8>> = names.iter().map(|name| surehook_core::text::text(name).into_bytes()).collect();
    let mut values: HashMap<Vec<u8>, Vec<ObjectId>> = HashMap::new();
    for row in client.fetch_all(&READ_SENT_VALUES, &[&repository_id, &names, &texts, &since_seconds]).await? {
        let strings = row.try_get::<_, &[u8]>(1)?.split(|byte| *byte == b'"');
        values.entry(row.try_get(0)?).or_default().extend(strings.filter_map(|hex| ObjectId::from_hex(hex).ok()));
    }
    Ok(values)
}

/// Marks a ref whose events were rejected, so that other refs are captured without it.
pub async fn set_aside(
    client: &impl Sql,
    repository_id: Uuid,
    name: &[u8],
    zeros: ObjectId,
    reason: &str,
) -> Result<(), DatabaseError> {
    statement!(
        SET_REF_ASIDE = "
        INSERT INTO repository_refs (repository_id, ref, value, log_offset, set_aside) VALUES ($1, $2, $3, 0, $4)
        ON CONFLICT (repository_id, ref) DO UPDATE SET set_aside = excluded.set_aside, updated_at = now()"
    );
    client.run(&SET_REF_ASIDE, &[&repository_id, &name, &zeros.as_slice(), &reason]).await?;
    Ok(())
}

/// Inserts initial cursors and returns their number. Existing cursors are kept.
pub async fn insert_baseline(
    client: &impl Sql,
    repository_id: Uuid,
    baseline: &BTreeMap<Vec<u8>, (ObjectId, Position)>,
) -> Result<u64, DatabaseError> {
    let names: Vec<&[u8]> = baseline.keys().map(Vec::as_slice).collect();
    let values: Vec<&[u8]> = baseline.values().map(|(value, _)| value.as_slice()).collect();
    let (offsets, hashes, births) = positions(baseline.values().map(|(_, position)| *position));
    statement!(
        INSERT_BASELINE = "
        INSERT INTO repository_refs (repository_id, ref, value, log_offset, log_line_hash, log_birth_hash)
        SELECT $1, s.ref, s.value, s.log_offset, s.log_line_hash, s.log_birth_hash
          FROM unnest($2::bytea[], $3::bytea[], $4::bigint[], $5::bytea[], $6::bytea[])
               AS s (ref, value, log_offset, log_line_hash, log_birth_hash)
        ON CONFLICT (repository_id, ref) DO NOTHING"
    );
    let inserted = client.run(&INSERT_BASELINE, &[&repository_id, &names, &values, &offsets, &hashes, &births]).await?;
    Ok(inserted)
}
