//! The columns of `repository_refs` that concern evidence of a push: each cursor's position in the hook records, and
//! the refs that are held for lack of evidence.

use std::collections::{BTreeMap, HashMap, HashSet};

use gix::ObjectId;
use surehook_core::model::repositories::cursor::{Cursor, Position};
use surehook_outbox::store::{DatabaseError, Sql};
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
    let sql = "SELECT ref, record_time_ns FROM repository_refs
                WHERE repository_id = $1 AND ref = ANY ($2) AND record_time_ns IS NOT NULL
               UNION ALL
               SELECT ref, NULL FROM repository_refs WHERE repository_id = $1 AND hold = 'released'";
    let mut progress = Progress::default();
    for row in client.query(sql, &[&id, &names]).await? {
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
    let sql = "INSERT INTO repository_refs AS r (repository_id, ref, value, log_offset, record_time_ns)
               SELECT $1, s.ref, $2, 0, s.time_ns FROM unnest($3::bytea[], $4::bigint[]) AS s (ref, time_ns)
               ON CONFLICT (repository_id, ref) DO UPDATE
                  SET record_time_ns = greatest(r.record_time_ns, excluded.record_time_ns)";
    client.execute(sql, &[&id, &zero.as_slice(), &names, &times]).await?;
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
    let sql = "INSERT INTO repository_refs AS r (repository_id, hold, ref, value, seq, log_offset, log_line_hash, log_birth_hash)
               SELECT $1, 'held', ref, value, seq, log_offset, log_line_hash, log_birth_hash
                 FROM unnest($2::bytea[], $3::bytea[], $4::bigint[], $5::bigint[], $6::bytea[], $7::bytea[])
                      AS n (ref, value, seq, log_offset, log_line_hash, log_birth_hash)
               ON CONFLICT (repository_id, ref) DO UPDATE
                  SET hold = 'held', value = excluded.value, log_offset = excluded.log_offset,
                      log_line_hash = excluded.log_line_hash, log_birth_hash = excluded.log_birth_hash, updated_at = now()
                WHERE r.seq = excluded.seq AND r.hold IS NULL AND btrim(r.value, decode('00', 'hex')) = ''";
    client.execute(sql, &[&id, &names, &values, &seqs, &offsets, &hashes, &births]).await?;
    Ok(())
}

/// Makes the next capture send each held ref as created. Returns their number.
pub async fn release(client: &impl Sql, id: Uuid, zero: ObjectId) -> Result<u64, DatabaseError> {
    let sql = "UPDATE repository_refs SET hold = 'released', value = $2 WHERE repository_id = $1 AND hold = 'held'";
    client.execute(sql, &[&id, &zero.as_slice()]).await
}

/// Ends the hold without any event, and returns the number of refs.
pub async fn skip(client: &impl Sql, id: Uuid) -> Result<u64, DatabaseError> {
    let sql = "UPDATE repository_refs SET hold = NULL WHERE repository_id = $1 AND hold = 'held'";
    client.execute(sql, &[&id]).await
}

/// The held refs of a repository with their values, by name.
pub async fn held_values(client: &impl Sql, id: Uuid) -> Result<Vec<(Vec<u8>, String)>, DatabaseError> {
    let sql =
        "SELECT ref, encode(value, 'hex') FROM repository_refs WHERE repository_id = $1 AND hold = 'held' ORDER BY ref";
    client.query(sql, &[&id]).await?.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

/// The repositories that have held refs, by name.
pub async fn held(client: &impl Sql) -> Result<Vec<HeldRefs>, DatabaseError> {
    let sql = "SELECT repository_id, r.name, count(*), (array_agg(f.ref ORDER BY f.ref))[1]
                 FROM repository_refs AS f JOIN repositories AS r USING (repository_id)
                WHERE f.hold = 'held' AND r.state IN ('active', 'unavailable', 'held')
                GROUP BY repository_id, r.name ORDER BY r.name";
    let mut all = Vec::new();
    for row in client.query(sql, &[]).await? {
        let repository_id = row.try_get(0)?;
        let name = row.try_get(1)?;
        all.push(HeldRefs { repository_id, name, count: row.try_get(2)?, example: row.try_get(3)? });
    }
    Ok(all)
}
