//! Creates backfills that also send outdated pushes.

use surehook_outbox::model::endpoint::EndpointChange;
use surehook_outbox::store::endpoints::endpoint_rows;
use surehook_outbox::store::jobs::backfill::{create, create_in};
use surehook_outbox::store::jobs::outdated::OutdatedPushes;
use surehook_outbox::store::jobs::{Backfill, BackfillError, Job};
use surehook_outbox::{Database, Endpoint};
use uuid::Uuid;

use super::{NoRouting, endpoint_at};

pub async fn create_backfill(database: &Database, endpoint_id: Uuid, wanted: &Backfill) -> Result<Job, BackfillError> {
    Ok(create(database, endpoint_id, wanted, OutdatedPushes::Send, &NoRouting).await?.0)
}

pub async fn add_with_backfill(
    database: &Database,
    name: &str,
    url: &str,
    wanted: &Backfill,
) -> Result<(Endpoint, Job), BackfillError> {
    let settings = EndpointChange { allow_private: Some(true), ..endpoint_at(url) };
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let endpoint = endpoint_rows::add(&transaction, name, "native", settings).await?;
    let job = create_in(&transaction, &endpoint, wanted, OutdatedPushes::Send).await?;
    transaction.commit().await?;
    Ok((endpoint, job))
}
