//! The table `forge_pushers`: the accounts that a forge's webhooks name, until their ref updates are captured.
//! Its rows also show that an update which a poll has found belongs to the mirror's repository.

use std::collections::BTreeMap;

use gix::ObjectId;
use surehook_outbox::internal::read_row;
use surehook_outbox::store::{DatabaseError, Sql};
use tokio_postgres::Row;
use uuid::Uuid;

const PER_REPOSITORY_MAX: i64 = 1000;

/// The account that made a ref update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForgePusher {
    pub name: String,
    pub account_id: Option<i64>,
    pub email: Option<String>,
}

/// A ref and its new value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PushedRef {
    name: Vec<u8>,
    /// Empty for a deletion, whose webhook may not show the object format.
    value: Vec<u8>,
}

impl PushedRef {
    pub fn new(name: &[u8], after: ObjectId) -> Self {
        Self { name: name.to_vec(), value: if after.is_null() { Vec::new() } else { after.as_slice().to_vec() } }
    }

    /// `None` if `after` is not a hexadecimal object id.
    pub fn parse(name: &str, after: &str) -> Option<Self> {
        Some(Self::new(name.as_bytes(), ObjectId::from_hex(after.as_bytes()).ok()?))
    }
}

/// Stores the account, unless the update is already captured. It could otherwise be taken for a later, equal update.
///
/// `identified_before` is the ref before the update, if the webhook is known to be about the repository of the mirror.
pub async fn record(
    client: &impl Sql,
    connection_id: Uuid,
    upstream_id: i64,
    pushed: &PushedRef,
    pusher: &ForgePusher,
    identified_before: Option<&PushedRef>,
) -> Result<(), DatabaseError> {
    let sql = r"
        INSERT INTO forge_pushers (connection_id, upstream_id, ref, value, name, account_id, email, identified_before)
        SELECT $1::uuid, $2::bigint, $3::bytea, $4::bytea, $5::text, $6::bigint, $7::text, $9::bytea
         WHERE (SELECT count(*) FROM forge_pushers WHERE connection_id = $1 AND upstream_id = $2) < $8
           AND NOT EXISTS (
               SELECT FROM remotes AS m JOIN repository_refs AS r USING (repository_id)
                WHERE m.connection_id = $1 AND m.upstream_id = $2 AND r.ref = $3
                  AND (r.value = $4 OR btrim(r.value, '\x00'::bytea) = $4))
            ON CONFLICT (connection_id, upstream_id, ref, value) DO UPDATE
           SET name = $5, account_id = $6, email = $7, identified_before = $9, received_at = clock_timestamp()";
    let PushedRef { name: ref_name, value } = pushed;
    let ForgePusher { name, account_id, email } = pusher;
    let before = identified_before.map(|before| before.value.as_slice());
    client
        .execute(
            sql,
            &[&connection_id, &upstream_id, ref_name, value, name, account_id, email, &PER_REPOSITORY_MAX, &before],
        )
        .await
        .map(drop)
}

/// The accounts for the uncaptured updates of a mirror.
pub async fn of(client: &impl Sql, repository_id: Uuid) -> Result<BTreeMap<PushedRef, ForgePusher>, DatabaseError> {
    let sql = "SELECT p.ref AS ref_name, p.value, p.name, p.account_id, p.email
                 FROM remotes AS m JOIN forge_pushers AS p USING (connection_id, upstream_id) WHERE m.repository_id = $1";
    let read = |row: &Row| {
        let pushed = read_row!(row => PushedRef { value; name: row.try_get("ref_name")? });
        Ok((pushed, read_row!(row => ForgePusher { name, account_id, email })))
    };
    client.query(sql, &[&repository_id]).await?.iter().map(read).collect()
}

/// Whether a webhook that is known to be about the mirror's repository has arrived within the last minute, and its
/// update is not captured yet.
pub async fn has_identified_hook(client: &impl Sql, repository_id: Uuid) -> Result<bool, DatabaseError> {
    let sql = "
        SELECT EXISTS (
            SELECT FROM remotes AS m JOIN forge_pushers AS p USING (connection_id, upstream_id)
             WHERE m.repository_id = $1 AND p.identified_before IS NOT NULL AND p.received_at > now() - interval '1 minute')";
    Ok(client.query_one(sql, &[&repository_id]).await?.try_get(0)?)
}

/// Whether webhooks of the mirror's repository have reported each of these updates, from the ref's captured value.
///
/// A creation counts only for a name that never existed, because it could otherwise be an old webhook that was replayed.
pub async fn are_reported(
    client: &impl Sql,
    repository_id: Uuid,
    updates: &[PushedRef],
) -> Result<bool, DatabaseError> {
    let sql = "
        SELECT count(*) = cardinality($2::bytea[])
          FROM remotes AS m
          JOIN forge_pushers AS p USING (connection_id, upstream_id)
          JOIN unnest($2::bytea[], $3::bytea[]) AS found (ref, value) USING (ref, value)
         WHERE m.repository_id = $1
           AND p.identified_before = coalesce(
               (SELECT r.value FROM repository_refs AS r WHERE r.repository_id = $1 AND r.ref = p.ref), '')";
    let names = Vec::from_iter(updates.iter().map(|pushed| pushed.name.as_slice()));
    let values = Vec::from_iter(updates.iter().map(|pushed| pushed.value.as_slice()));
    Ok(client.query_one(sql, &[&repository_id, &names, &values]).await?.try_get(0)?)
}

/// Deletes the accounts of these captured updates, and those of the earlier updates of their refs.
pub async fn remove_captured(
    client: &impl Sql,
    repository_id: Uuid,
    captured: &[PushedRef],
) -> Result<(), DatabaseError> {
    let sql = "
        DELETE FROM forge_pushers AS p
         USING remotes AS m
          JOIN forge_pushers AS used USING (connection_id, upstream_id)
          JOIN unnest($2::bytea[], $3::bytea[]) AS captured (ref, value) USING (ref, value)
         WHERE m.repository_id = $1 AND p.connection_id = m.connection_id AND p.upstream_id = m.upstream_id
           AND p.ref = used.ref AND p.received_at <= used.received_at";
    let names = Vec::from_iter(captured.iter().map(|pushed| pushed.name.as_slice()));
    let values = Vec::from_iter(captured.iter().map(|pushed| pushed.value.as_slice()));
    client.execute(sql, &[&repository_id, &names, &values]).await.map(drop)
}

pub async fn remove_expired(client: &impl Sql) -> Result<(), DatabaseError> {
    client.execute("DELETE FROM forge_pushers WHERE received_at < now() - interval '1 day'", &[]).await.map(drop)
}
