//! The columns of `repository_refs` that concern evidence of a push: each cursor's position in the hook records, and
//! the refs that are held for lack of evidence.

use std::collections::{BTreeMap, HashMap, HashSet};

use gix::ObjectId;
use surehook_core::model::repositories::cursor::{Cursor, Position};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, read_row, statement};
use uuid::Uuid;

use super::cursors::positions;

/// What is stored about the refs of an imported repository, apart from their cursors.
#[derive(Default)]
pub struct Progress {
    /// The time of each ref's last captured hook record.
    pub record_times_ns: HashMap<Vec<u8>, i64>,
    /// The refs whose creation an operator has confirmed.
    pub released: HashSet<Vec<u8>>,
}

/// The held refs of one repository.
pub struct HeldRefs {
    pub repository_id: Uuid,
    pub name: String,
    pub count: i64,
    pub example: Vec<u8>,
}

/// Reads the record times of `names`, and all released refs.
pub async fn progress(client: &impl Sql, id: Uuid, names: &[&[u8]]) -> Result<Progress, DatabaseError> {
    statement!(
        READ_PROGRESS = "
        SELECT ref, record_time_ns FROM repository_refs
         WHERE repository_id = $1 AND ref = ANY ($2) AND record_time_ns IS NOT NULL
        UNION ALL
        SELECT ref, NULL FROM repository_refs WHERE repository_id = $1 AND hold = 'released'"
    );
    let mut progress = Progress::default();
    for row in client.fetch_all(&READ_PROGRESS, &[&id, &names]).await? {
        let name: Vec<u8> = row.try_get(0)?;
        match row.try_get::<_, Option<i64>>(1)? {
            Some(time_ns) => progress.record_times_ns.extend([(name, time_ns)]),
            None => progress.released.extend([name]),
        }
    }
    Ok(progress)
}

/// Marks the hook records of each ref as captured, up to a time. A ref without a cursor gets one for `zero`.
pub async fn advance_records(
    client: &impl Sql,
    id: Uuid,
    zero: ObjectId,
    times_ns: &BTreeMap<Vec<u8>, i64>,
) -> Result<(), DatabaseError> {
    if times_ns.is_empty() {
        return Ok(());
    }
    let (names, times): (Vec<&[u8]>, Vec<i64>) = times_ns.iter().map(|(name, time)| (name.as_slice(), *time)).unzip();
    statement!(
        ADVANCE_RECORDS = "
        INSERT INTO repository_refs AS r (repository_id, ref, value, log_offset, record_time_ns)
        SELECT $1, s.ref, $2, 0, s.time_ns FROM unnest($3::bytea[], $4::bigint[]) AS s (ref, time_ns)
        ON CONFLICT (repository_id, ref) DO UPDATE
           SET record_time_ns = greatest(r.record_time_ns, excluded.record_time_ns)"
    );
    client.run(&ADVANCE_RECORDS, &[&id, &zero.as_slice(), &names, &times]).await?;
    Ok(())
}

/// Sets the cursors of new refs without any event, and marks them as held. Skips those whose number has changed.
pub async fn hold(client: &impl Sql, id: Uuid, refs: &BTreeMap<Vec<u8>, Cursor>) -> Result<(), DatabaseError> {
    if refs.is_empty() {
        return Ok(());
    }
    let names: Vec<&[u8]> = refs.keys().map(Vec::as_slice).collect();
    let (values, seqs): (Vec<&[u8]>, Vec<i64>) = refs.values().map(|at| (at.value.as_slice(), at.seq)).unzip();
    let (offsets, hashes, births) = positions(refs.values().map(|at| at.place.unwrap_or(Position::START)));
    statement!(HOLD_REFS = include_str!("sql/evidence_hold.sql"));
    client.run(&HOLD_REFS, &[&id, &names, &values, &seqs, &offsets, &hashes, &births]).await?;
    Ok(())
}

/// Makes the next capture send each held ref as created. Returns their number.
pub async fn release(client: &impl Sql, id: Uuid, zero: ObjectId) -> Result<u64, DatabaseError> {
    statement!(
        RELEASE_HELD_REFS = "
        UPDATE repository_refs SET hold = 'released', value = $2 WHERE repository_id = $1 AND hold = 'held'"
    );
    client.run(&RELEASE_HELD_REFS, &[&id, &zero.as_slice()]).await
}

/// Ends the hold without any event, and returns the number of refs.
pub async fn skip(client: &impl Sql, id: Uuid) -> Result<u64, DatabaseError> {
    statement!(SKIP_HELD_REFS = "UPDATE repository_refs SET hold = NULL WHERE repository_id = $1 AND hold = 'held'");
    client.run(&SKIP_HELD_REFS, &[&id]).await
}

/// The held refs of a repository with their values, by name.
pub async fn held_values(client: &impl Sql, id: Uuid) -> Result<Vec<(Vec<u8>, String)>, DatabaseError> {
    statement!(
        LIST_HELD_VALUES = "
        SELECT ref, encode(value, 'hex') FROM repository_refs WHERE repository_id = $1 AND hold = 'held' ORDER BY ref"
    );
    client.fetch_pairs(&LIST_HELD_VALUES, &[&id]).await
}

/// The repositories that have held refs, by name.
pub async fn held(client: &impl Sql) -> Result<Vec<HeldRefs>, DatabaseError> {
    statement!(
        COUNT_HELD_REFS = "
        SELECT repository_id, r.name, count(*), (array_agg(f.ref ORDER BY f.ref))[1] AS example
          FROM repository_refs AS f JOIN repositories AS r USING (repository_id)
         WHERE f.hold = 'held' AND r.state IN ('active', 'unavailable', 'held')
         GROUP BY repository_id, r.name ORDER BY r.name"
    );
    let rows = client.fetch_all(&COUNT_HELD_REFS, &[]).await?;
    rows.iter().map(|row| Ok(read_row!(row => HeldRefs { repository_id, name, count, example }))).collect()
}
