//! Finds the customers' endpoints about which no endpoint receives the notice `surehook.endpoint.disabled`.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Statement, statement};

/// True if nobody receives that notice about the owned endpoint `e`. The first test is the same for all, and runs once.
const IS_UNHEARD: &str = "
    NOT EXISTS (SELECT FROM outbox_subscribed_endpoints('surehook.endpoint.disabled', 'surehook.alerts/endpoint/any',
                                                        'surehook.alerts/endpoint/any'))
    AND NOT EXISTS (SELECT FROM endpoints AS other
                     WHERE other.owner = e.owner AND other.endpoint_id <> e.endpoint_id AND other.state <> 'removed'
                       AND other.disabled_at IS NULL AND 'surehook.endpoint.disabled' = ANY (other.event_types))";

/// A summary of such endpoints.
pub(crate) struct UnheardEndpoints {
    pub(crate) count: i64,
    pub(crate) first_name: String,
}

/// All such endpoints, or `None` if there is none.
pub(crate) async fn unheard(client: &impl Sql) -> Result<Option<UnheardEndpoints>, DatabaseError> {
    statement!(
        COUNT_UNHEARD = "
        SELECT count(*), min(e.name) FROM endpoints AS e WHERE e.owner IS NOT NULL AND e.state <> 'removed' AND {IS_UNHEARD}",
        IS_UNHEARD
    );
    summarize(client, &COUNT_UNHEARD).await
}

/// Those that were disabled for their failures, or `None` if there is none.
pub(crate) async fn unheard_and_disabled(client: &impl Sql) -> Result<Option<UnheardEndpoints>, DatabaseError> {
    statement!(
        COUNT_UNHEARD_AND_DISABLED = "
        SELECT count(*), min(e.name) FROM endpoints AS e JOIN endpoint_failures AS f USING (endpoint_id)
         WHERE e.disabled_at IS NOT NULL AND f.reported = 'disabled' AND e.owner IS NOT NULL AND {IS_UNHEARD}",
        IS_UNHEARD
    );
    summarize(client, &COUNT_UNHEARD_AND_DISABLED).await
}

async fn summarize(client: &impl Sql, statement: &Statement) -> Result<Option<UnheardEndpoints>, DatabaseError> {
    let row = client.fetch_one(statement, &[]).await?;
    let Some(first_name) = row.try_get(1)? else { return Ok(None) };
    Ok(Some(UnheardEndpoints { count: row.try_get(0)?, first_name }))
}
