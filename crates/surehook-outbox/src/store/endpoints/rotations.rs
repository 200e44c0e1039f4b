//! Finishes the rotations of secrets, on request or at their deadline.

use surehook_runtime::{DatabaseError, RunStatement as _, Session, Sql, statement};
use uuid::Uuid;

use super::{EndpointError, endpoint_rows};
use crate::model::endpoint::{Endpoint, EndpointChange};

/// Whether the rotation of an endpoint has reached its deadline. It matches the index `endpoints_by_rotation_end`.
const IS_DUE: &str = "rotation_ends_at <= now() AND state <> 'removed'";

/// Makes the second secret of a locked endpoint, if it has one, the only one.
pub async fn finish(transaction: &impl Sql, endpoint: Endpoint) -> Result<Endpoint, EndpointError> {
    let change = EndpointChange { secret: endpoint.secret_next, secret_next: Some(None), ..EndpointChange::default() };
    endpoint_rows::update(transaction, &endpoint.endpoint_id.to_string(), change).await
}

/// Finishes the rotations that are due. One that fails is logged, and keeps both secrets until the next call.
pub(crate) async fn finish_due(session: &mut Session) -> Result<(), DatabaseError> {
    statement!(LIST_DUE_ROTATIONS = "SELECT endpoint_id FROM endpoints WHERE {IS_DUE}", IS_DUE);
    for row in session.fetch_all(&LIST_DUE_ROTATIONS, &[]).await? {
        let endpoint_id: Uuid = row.try_get(0)?;
        if let Err(error) = finish_if_due(session, endpoint_id).await {
            tracing::warn!(%endpoint_id, %error, "cannot finish the rotation of a secret; will retry");
        }
    }
    Ok(())
}

/// Checks the deadline again under the lock, because a new rotation may have moved it.
async fn finish_if_due(session: &mut Session, endpoint_id: Uuid) -> Result<(), EndpointError> {
    let transaction = session.transaction().await?;
    statement!(
        LOCK_DUE_ROTATION = "SELECT FROM endpoints WHERE endpoint_id = $1 AND {IS_DUE} FOR UPDATE SKIP LOCKED",
        IS_DUE
    );
    if transaction.fetch_optional(&LOCK_DUE_ROTATION, &[&endpoint_id]).await?.is_none() {
        return Ok(());
    }
    let endpoint = finish(&transaction, endpoint_rows::find_by_id(&transaction, endpoint_id).await?).await?;
    transaction.commit().await?;
    tracing::info!(endpoint = endpoint.name, "finished the rotation of a secret");
    Ok(())
}
