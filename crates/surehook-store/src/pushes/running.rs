//! The table `pushes`: details of in-flight pushes that cannot be recovered from the refs.

use std::collections::HashSet;

use gix::ObjectId;
use surehook_core::model::pushes::running::NotedPush;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, read_row, statement};
use tokio_postgres::types::ToSql;
use uuid::Uuid;

use crate::installation::leases::Lease;
use crate::repositories::RepositoryState;

/// The state of a repository at the start of a push.
pub struct PushTarget {
    pub name: String,
    pub is_followed: bool,
    /// Another server has taken the lease, so the push was not recorded.
    pub has_lost_lease: bool,
    /// The refs that earlier, unfinished pushes asked to delete.
    pub pending_deletions: HashSet<Vec<u8>>,
}

/// Records a push before Git receives it, and deletes the repository's records older than a day. The same statement
/// checks the lease and reads the state of the repository. Idempotent.
pub async fn begin(
    session: &impl Sql,
    repository_id: Uuid,
    push: &NotedPush,
    lease: Option<&Lease>,
) -> Result<PushTarget, DatabaseError> {
    let refs: Vec<&[u8]> = push.updates.keys().map(Vec::as_slice).collect();
    let ids: Vec<&[u8]> = push.updates.values().map(ObjectId::as_slice).collect();
    let epoch = lease.and_then(Lease::epoch);
    let mut params: Vec<&(dyn ToSql + Sync)> =
        vec![&push.push_id, &repository_id, &push.pusher, &push.push_options, &refs, &ids];
    const BEGIN_PUSH: &str = include_str!("sql/running_begin.sql");
    statement!(
        BEGIN_WITH_LEASE = BEGIN_PUSH,
        HAS_LOST_LEASE =
            "NOT EXISTS (SELECT FROM storage_leases WHERE storage_id = $7 AND server_id = $8 AND epoch = $9)"
    );
    statement!(BEGIN_WITHOUT_LEASE = BEGIN_PUSH, HAS_LOST_LEASE = "false");
    let statement = match lease {
        Some(lease) => {
            params.extend_from_slice(&[&lease.storage_id, &lease.server_id, &epoch]);
            &BEGIN_WITH_LEASE
        }
        None => &BEGIN_WITHOUT_LEASE,
    };
    let row = session.fetch_one(statement, &params).await?;
    Ok(PushTarget {
        has_lost_lease: row.try_get("has_lost_lease")?,
        name: row.try_get("name")?,
        is_followed: row.try_get::<_, &str>("state")?.parse().is_ok_and(RepositoryState::is_followed),
        pending_deletions: row.try_get::<_, Vec<Vec<u8>>>("deletions")?.into_iter().collect(),
    })
}

/// Deletes the record of a captured push. The commit is asynchronous, because a record that reappears is harmless.
pub async fn forget(database: &Database, push_id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        FORGET_PUSH = "DELETE FROM pushes WHERE push_id = $1 RETURNING set_config('synchronous_commit', 'off', true)"
    );
    database.session().await?.run(&FORGET_PUSH, &[&push_id]).await.map(drop)
}

/// The repository's push records that are not in `known`, newest first. Records older than a day are abandoned and
/// ignored, so that they cannot justify deletions forever.
pub async fn noted(client: &impl Sql, repository_id: Uuid, known: &[Uuid]) -> Result<Vec<NotedPush>, DatabaseError> {
    statement!(
        LIST_NOTED_PUSHES = "
        SELECT push_id, pusher, push_options, refs, ids FROM pushes
         WHERE repository_id = $1 AND noted_at > now() - interval '1 day' AND push_id <> ALL ($2)
         ORDER BY noted_at DESC"
    );
    let rows = client.fetch_all(&LIST_NOTED_PUSHES, &[&repository_id, &known]).await?;
    let mut pushes = Vec::new();
    for row in rows {
        let refs: Vec<Vec<u8>> = row.try_get("refs")?;
        let ids: Vec<&[u8]> = row.try_get("ids")?;
        let updates = refs.into_iter().zip(ids).filter_map(|(name, id)| Some((name, ObjectId::try_from(id).ok()?)));
        pushes.push(read_row!(row => NotedPush { push_id, pusher, push_options; updates: updates.collect() }));
    }
    Ok(pushes)
}
