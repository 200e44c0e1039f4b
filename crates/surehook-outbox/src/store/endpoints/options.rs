//! The delivery options of an endpoint: trusted certificates, allowed ranges, accepted statuses, signature prefix and
//! adaptive timeout.

use std::time::Duration;

use tokio_postgres::Row;
use uuid::Uuid;

use super::EndpointError;
use super::endpoint_columns::{TIMEOUT_IS_ADAPTIVE, TIMEOUT_MS};
use crate::model::clock::milliseconds;
pub use crate::model::settings::CA_BYTES_MAX;
use crate::model::settings::{Settings, SettingsChange};
use crate::store::postgres::sql::{RunStatement as _, statement};
use crate::store::{DatabaseError, Session, Sql};
use crate::tls;

/// The options of an endpoint, without secrets.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct DeliveryOptions {
    /// The subjects of the certificates that are trusted in addition to the system roots.
    pub ca_subjects: Vec<String>,
    /// Private networks that the URL may resolve to without `allow_private`.
    pub allowed_ranges: Vec<String>,
    /// Statuses that count as success in addition to 2xx.
    pub accept_statuses: Vec<u16>,
    /// Text sent before the digest in `X-Signature`.
    pub signature_prefix: Option<String>,
    /// Whether the URL was given with credentials.
    pub basic_auth: bool,
    /// Whether the timeout grows when the receiver is slow.
    pub adaptive_timeout: bool,
    /// The timeout of the next attempt.
    pub current_timeout_ms: i32,
}

/// A change of [`DeliveryOptions`]. `None` keeps the stored value and `Some(None)` removes it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct DeliveryOptionsChange {
    /// PEM text. Only its certificates are stored, never a private key.
    pub ca_certificates: Option<Option<String>>,
    /// Addresses or CIDR ranges. To change the URL to a literal address in them, set them first.
    pub allowed_ranges: Option<Vec<String>>,
    /// Statuses from 200 to 599.
    pub accept_statuses: Option<Vec<u16>>,
    /// `sha256=` is the only prefix.
    pub signature_prefix: Option<Option<String>>,
    /// Returns to the default timeout, which adapts.
    pub reset_timeout: bool,
}

impl DeliveryOptionsChange {
    pub(super) fn added_to(&self, others: SettingsChange) -> SettingsChange {
        let Self { ca_certificates, allowed_ranges, accept_statuses, signature_prefix, reset_timeout } = self.clone();
        let signature_prefix = signature_prefix.map(Option::unwrap_or_default);
        SettingsChange { ca_certificates, allowed_ranges, accept_statuses, signature_prefix, reset_timeout, ..others }
    }
}

/// Reads the options of an endpoint.
pub async fn get(client: &impl Sql, endpoint_id: Uuid) -> Result<DeliveryOptions, EndpointError> {
    get_many(client, &[endpoint_id]).await?.pop().ok_or_else(|| EndpointError::NotFound(endpoint_id.to_string()))
}

/// Reads the options of these endpoints, in the same order. Unknown ids are left out.
pub async fn get_many(client: &impl Sql, endpoint_ids: &[Uuid]) -> Result<Vec<DeliveryOptions>, DatabaseError> {
    statement!(
        READ_OPTIONS = "
        SELECT ca_certificates, accept_statuses, signature_prefix, url_credentials IS NOT NULL AS basic_auth,
               allowed_ranges::text[] AS allowed_ranges, {TIMEOUT_IS_ADAPTIVE} AS adaptive, {TIMEOUT_MS} AS timeout_ms
          FROM endpoints AS e JOIN unnest($1::uuid[]) WITH ORDINALITY AS p (endpoint_id, n) USING (endpoint_id)
         ORDER BY n",
        TIMEOUT_IS_ADAPTIVE,
        TIMEOUT_MS
    );
    client.fetch_all(&READ_OPTIONS, &[&endpoint_ids]).await?.iter().map(from_row).collect()
}

fn from_row(row: &Row) -> Result<DeliveryOptions, DatabaseError> {
    Ok(DeliveryOptions {
        ca_subjects: row.try_get::<_, Option<&str>>("ca_certificates")?.map(tls::subjects).unwrap_or_default(),
        allowed_ranges: row.try_get("allowed_ranges")?,
        accept_statuses: row.try_get::<_, Vec<i32>>("accept_statuses")?.into_iter().flat_map(u16::try_from).collect(),
        signature_prefix: row.try_get("signature_prefix")?,
        basic_auth: row.try_get("basic_auth")?,
        adaptive_timeout: row.try_get("adaptive")?,
        current_timeout_ms: row.try_get("timeout_ms")?,
    })
}

/// Validates and stores a change, which workers apply from their next claim. On error nothing changes. May be repeated.
pub async fn set(client: &impl Sql, endpoint_id: Uuid, change: &DeliveryOptionsChange) -> Result<(), EndpointError> {
    let mut new = Settings::default();
    change.added_to(SettingsChange::default()).apply(&mut new).map_err(|error| EndpointError::Invalid(error.into()))?;
    let pem = new.ca_certificates;
    let prefix = new.signature_prefix;
    let statuses = change.accept_statuses.is_some().then_some(new.accept_statuses);
    let ranges = change.allowed_ranges.is_some().then(|| new.allowed_ranges.to_strings());
    statement!(SET_OPTIONS = include_str!("sql/options_set.sql"));
    let sets_pem = change.ca_certificates.is_some();
    let sets_prefix = change.signature_prefix.is_some();
    match client
        .run(
            &SET_OPTIONS,
            &[&endpoint_id, &sets_pem, &pem, &statuses, &sets_prefix, &prefix, &change.reset_timeout, &ranges],
        )
        .await?
    {
        0 => Err(EndpointError::NotFound(endpoint_id.to_string())),
        _ => Ok(()),
    }
}

/// An adjustment of an adaptive timeout after an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeoutChange {
    /// A request timed out: wait this long from now on.
    Extend(Duration),
    /// A response needed the extension.
    Confirm,
    /// A retry succeeded promptly: drop the extension unless a response needed it in the last day.
    Reset,
}

/// A new timeout moves `updated_at`, so no worker can claim with a lease that was sized for the old one.
pub(crate) async fn adapt_timeout(
    session: &Session,
    endpoint_id: Uuid,
    change: TimeoutChange,
) -> Result<(), DatabaseError> {
    match change {
        TimeoutChange::Extend(timeout) => {
            statement!(
                EXTEND_TIMEOUT = "
                UPDATE endpoints SET adaptive_timeout_ms = $2, updated_at = clock_timestamp()
                 WHERE endpoint_id = $1 AND coalesce(adaptive_timeout_ms, 0) < $2"
            );
            session.run(&EXTEND_TIMEOUT, &[&endpoint_id, &milliseconds(timeout)]).await?
        }
        TimeoutChange::Confirm => {
            statement!(
                CONFIRM_TIMEOUT = "
                UPDATE endpoints SET slow_response_at = clock_timestamp()
                 WHERE endpoint_id = $1 AND (slow_response_at > clock_timestamp() - interval '1 minute') IS NOT TRUE"
            );
            session.run(&CONFIRM_TIMEOUT, &[&endpoint_id]).await?
        }
        TimeoutChange::Reset => {
            statement!(
                RESET_TIMEOUT = "
                UPDATE endpoints SET adaptive_timeout_ms = NULL, updated_at = clock_timestamp()
                 WHERE endpoint_id = $1 AND adaptive_timeout_ms IS NOT NULL
                   AND (slow_response_at > clock_timestamp() - interval '1 day') IS NOT TRUE"
            );
            session.run(&RESET_TIMEOUT, &[&endpoint_id]).await?
        }
    };
    Ok(())
}
