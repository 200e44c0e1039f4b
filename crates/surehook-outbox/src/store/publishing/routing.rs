//! The routing settings of endpoints, and the trait that applies them.

use std::pin::Pin;

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use crate::model::endpoint::TEMPLATE;
use crate::model::option_value::{OptionValue, UnknownOptions};
use crate::model::routing::{Decision, Event, Subscription};
use crate::store::endpoints::endpoint_columns::read_version;
use crate::store::installation::encryption::Cipher;
use crate::store::installation::encryption::template::{self, TemplateSecrets};

/// The columns of endpoint `e` that [`read_subscription`] reads.
pub(crate) const COLUMNS: &str = "
    e.endpoint_id, e.format, e.event_types, e.routing::text, e.key_id, e.template_secrets,
    e.updated_at, e.url_changed_at, e.send";

/// Decides which webhooks each event becomes for each routed endpoint.
pub trait Router: Send + Sync {
    /// Returns, for each event, one decision per subscription. Scope and event type are known to match.
    ///
    /// An error aborts the caller's transaction, so report a failed rendering with
    /// [`Webhook::failed`](crate::model::routing::Webhook::failed) instead.
    ///
    /// It may stop after the event with which payloads and decisions reach `bytes_max`. The decisions of an event may end
    /// at any subscription that has routing settings, except the first: the job service routes the rest.
    fn route<'a>(
        &'a self,
        transaction: &'a Transaction<'_>,
        events: &'a [Event<'a>],
        subscriptions: &'a [Subscription],
        bytes_max: usize,
    ) -> Decisions<'a>;

    /// The formats that this router renders. A batch routes their endpoints even if they have no routing
    /// settings, because they would otherwise receive nothing.
    fn formats(&self) -> Vec<&str> {
        Vec::new()
    }
}

/// The future that [`Router::route`] returns.
pub type Decisions<'a> = Pin<Box<dyn Future<Output = Result<Vec<Vec<Decision>>, DatabaseError>> + Send + 'a>>;

/// Replaces an endpoint's routing settings, a JSON object. `None` makes it an ordinary endpoint. May be repeated.
///
/// For the `template` format, a master key encrypts the member `template.path`, and the path of each webhook that has
/// the [private name](Subscription::private_name). Use a transaction if such an endpoint can be changed concurrently.
pub async fn set(client: &impl Sql, endpoint_id: Uuid, routing: Option<&str>) -> Result<(), DatabaseError> {
    statement!(
        LOCK_TEMPLATE_ENDPOINT =
            "SELECT {COLUMNS} FROM endpoints AS e WHERE endpoint_id = $1 AND format = $2 FOR NO KEY UPDATE",
        COLUMNS
    );
    if let Some(row) = client.fetch_optional(&LOCK_TEMPLATE_ENDPOINT, &[&endpoint_id, &TEMPLATE]).await? {
        let cipher = Cipher::with_key(client, row.try_get("key_id")?)?;
        let mut secrets = TemplateSecrets::from_row(client, &row)?;
        let previous = secrets.reveal(row.try_get("routing")?)?;
        let is_new_url = template::url_template(previous.as_deref())? != template::url_template(routing)?;
        return secrets.write(client, &cipher, endpoint_id, routing, is_new_url).await;
    }
    statement!(SET_ROUTING = "UPDATE endpoints SET routing = $2::text::jsonb WHERE endpoint_id = $1");
    client.run(&SET_ROUTING, &[&endpoint_id, &routing]).await?;
    Ok(())
}

/// Reads the subscription of an endpoint. Fails if there is no such endpoint, or its template cannot be decrypted.
pub async fn subscription(client: &impl Sql, endpoint_id: Uuid) -> Result<Subscription, DatabaseError> {
    statement!(READ_SUBSCRIPTION = "SELECT {COLUMNS} FROM endpoints AS e WHERE endpoint_id = $1", COLUMNS);
    read_subscription(client, &client.fetch_one(&READ_SUBSCRIPTION, &[&endpoint_id]).await?)
}

/// Reads the subscriptions of these endpoints, in the same order. Unknown ids are left out.
pub async fn subscriptions(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<Subscription>, DatabaseError> {
    statement!(
        READ_SUBSCRIPTIONS = "
        SELECT {COLUMNS} FROM endpoints AS e
          JOIN unnest($1::uuid[]) WITH ORDINALITY AS p (endpoint_id, n) USING (endpoint_id) ORDER BY n",
        COLUMNS
    );
    let rows = client.fetch_all(&READ_SUBSCRIPTIONS, &[&endpoint_ids]).await?;
    rows.iter().map(|row| read_subscription(client, row)).collect()
}

/// Whether the endpoint's events must wait for a process that can decrypt its template.
pub(crate) async fn is_unreadable(client: &impl Sql, endpoint_id: Option<Uuid>) -> Result<bool, DatabaseError> {
    match subscriptions(client, endpoint_id.as_slice()).await {
        Err(DatabaseError::Unsuitable(_)) => Ok(true),
        read => read.map(|_| false),
    }
}

pub(super) fn read_subscription(client: &impl Sql, row: &Row) -> Result<Subscription, DatabaseError> {
    let secrets = TemplateSecrets::from_row(client, row)?;
    Ok(read_row!(row => Subscription {
        endpoint_id, format, event_types;
        send: OptionValue::read(row, "send", &mut UnknownOptions::default())?,
        routing: secrets.reveal(row.try_get("routing")?)?,
        path_keys: secrets.into_active_keys(),
        version: read_version(row)?,
    }))
}
