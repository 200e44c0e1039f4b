//! Creates backfills that also send outdated pushes.

use surehook_outbox::store::endpoints::{self, NewEndpoint};
use surehook_outbox::store::jobs::backfill::{create, create_in};
use surehook_outbox::store::jobs::outdated::OutdatedPushes;
use surehook_outbox::store::jobs::{Backfill, BackfillError, Job};
use surehook_outbox::{Database, Endpoint};
use uuid::Uuid;

use super::NoRouting;

pub async fn create_backfill(database: &Database, endpoint_id: Uuid, wanted: &Backfill) -> Result<Job, BackfillError> {
    Ok(create(database, endpoint_id, wanted, OutdatedPushes::Send, &NoRouting).await?.0)
}

pub async fn add_with_backfill(
    database: &Database,
    new: NewEndpoint,
    wanted: &Backfill,
) -> Result<(Endpoint, Job), BackfillError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = endpoints::add_in(&transaction, new).await?;
    let job = create_in(&transaction, &endpoint, wanted, OutdatedPushes::Send).await?;
    transaction.commit().await?;
    Ok((endpoint, job))
}
