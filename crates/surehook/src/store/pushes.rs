//! The table `pushes`: details of in-flight pushes that cannot be recovered from the refs.

use gix::ObjectId;
use surehook_outbox::store::{Database, DatabaseError, Sql};
use uuid::Uuid;

use crate::model::push::NotedPush;

/// Records a push before Git receives it, and deletes the repository's records older than a day. Idempotent.
pub async fn note(database: &Database, repository_id: Uuid, push: &NotedPush) -> Result<(), DatabaseError> {
    let refs: Vec<&[u8]> = push.updates.keys().map(Vec::as_slice).collect();
    let ids: Vec<&[u8]> = push.updates.values().map(ObjectId::as_slice).collect();
    let session = database.session().await?;
    session
        .execute(
            "WITH left_over AS (DELETE FROM pushes WHERE repository_id = $2 AND noted_at < now() - interval '1 day')
             INSERT INTO pushes (push_id, repository_id, pusher, push_options, refs, ids) VALUES ($1, $2, $3, $4, $5, $6)
             ON CONFLICT (push_id) DO NOTHING",
            &[&push.push_id, &repository_id, &push.pusher, &push.push_options, &refs, &ids],
        )
        .await?;
    Ok(())
}

/// Deletes the record of a captured push. The commit is asynchronous, because a record that reappears is harmless.
pub async fn forget(database: &Database, push_id: Uuid) -> Result<(), DatabaseError> {
    let session = database.session().await?;
    session
        .batch_execute(&format!("SET LOCAL synchronous_commit = off; DELETE FROM pushes WHERE push_id = '{push_id}'"))
        .await
}

/// The repository's push records that are not in `known`, newest first. Records older than a day are abandoned and
/// ignored, so that they cannot justify deletions forever.
pub async fn noted(client: &impl Sql, repository_id: Uuid, known: &[Uuid]) -> Result<Vec<NotedPush>, DatabaseError> {
    let rows = client
        .query(
            "SELECT push_id, pusher, push_options, refs, ids FROM pushes
              WHERE repository_id = $1 AND noted_at > now() - interval '1 day' AND push_id <> ALL ($2) ORDER BY noted_at DESC",
            &[&repository_id, &known],
        )
        .await?;
    let mut pushes = Vec::new();
    for row in rows {
        let (refs, ids): (Vec<Vec<u8>>, Vec<&[u8]>) = (row.try_get(3)?, row.try_get(4)?);
        let updates = refs.into_iter().zip(ids).filter_map(|(name, id)| Some((name, ObjectId::try_from(id).ok()?)));
        pushes.push(NotedPush {
            push_id: row.try_get(0)?,
            pusher: row.try_get(1)?,
            push_options: row.try_get(2)?,
            updates: updates.collect(),
        });
    }
    Ok(pushes)
}
