//! The delivery options of an endpoint: trusted certificates, allowed ranges, accepted statuses and signature prefix.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement, tls};
use tokio_postgres::Row;
use uuid::Uuid;

use super::EndpointError;
pub use crate::model::settings::CA_BYTES_MAX;
use crate::model::settings::{Settings, SettingsChange};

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
}

impl DeliveryOptionsChange {
    pub(super) fn added_to(&self, others: SettingsChange) -> SettingsChange {
        let Self { ca_certificates, allowed_ranges, accept_statuses, signature_prefix } = self.clone();
        let signature_prefix = signature_prefix.map(Option::unwrap_or_default);
        SettingsChange { ca_certificates, allowed_ranges, accept_statuses, signature_prefix, ..others }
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
               allowed_ranges::text[] AS allowed_ranges
          FROM endpoints AS e JOIN unnest($1::uuid[]) WITH ORDINALITY AS p (endpoint_id, n) USING (endpoint_id)
         ORDER BY n"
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
    })
}

/// Validates and stores a change, which workers apply from their next claim. On error nothing changes. May be repeated.
pub async fn set(client: &impl Sql, endpoint_id: Uuid, change: &DeliveryOptionsChange) -> Result<(), EndpointError> {
    let mut new = Settings::default();
    change.added_to(SettingsChange::default()).apply(&mut new)?;
    let pem = new.ca_certificates;
    let prefix = new.signature_prefix;
    let statuses = change.accept_statuses.is_some().then_some(new.accept_statuses);
    let ranges = change.allowed_ranges.is_some().then(|| new.allowed_ranges.to_strings());
    statement!(SET_OPTIONS = include_str!("sql/options_set.sql"));
    let sets_pem = change.ca_certificates.is_some();
    let sets_prefix = change.signature_prefix.is_some();
    match client.run(&SET_OPTIONS, &[&endpoint_id, &sets_pem, &pem, &statuses, &sets_prefix, &prefix, &ranges]).await? {
        0 => Err(EndpointError::NotFound(endpoint_id.to_string())),
        _ => Ok(()),
    }
}
