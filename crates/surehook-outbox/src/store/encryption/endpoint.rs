//! The confidential columns of an endpoint, which are encrypted as one value.

use secrecy::ExposeSecret as _;
use serde::{Deserialize, Serialize};
use tokio_postgres::Row;
use uuid::Uuid;

use super::cipher::{Cipher, NO_KEY, damaged};
use crate::model::mask::{self, HIDDEN};
use crate::store::{DatabaseError, Sql, read_row};

pub(super) const COLUMNS: &str =
    "endpoint_id, key_id, ciphertext, url, url_credentials, headers::text AS headers, secret, secret_next";

/// Each field is the column of the same name. The JSON form is stored, so the names cannot change.
#[derive(Serialize, Deserialize)]
pub(in crate::store) struct EndpointSecrets {
    pub(in crate::store) url: String,
    pub(in crate::store) url_credentials: Option<String>,
    pub(in crate::store) headers: String,
    pub(in crate::store) secret: Option<String>,
    pub(in crate::store) secret_next: Option<String>,
}

impl EndpointSecrets {
    /// Reads a row that includes [`COLUMNS`], and decrypts it if necessary.
    pub(in crate::store) fn from_row(client: &impl Sql, row: &Row) -> Result<Self, DatabaseError> {
        let Some(ciphertext) = row.try_get::<_, Option<&str>>("ciphertext")? else {
            return Ok(read_row!(row => Self { url, url_credentials, headers, secret, secret_next }));
        };
        let owner = owner(row.try_get("endpoint_id")?);
        let json = Cipher::with_key(client, row.try_get("key_id")?)?.decrypt(&owner, ciphertext)?;
        serde_json::from_str(json.expose_secret()).map_err(|_| damaged(&owner))
    }

    /// The values for the plain columns and for `ciphertext`.
    pub(in crate::store) fn into_stored(
        self,
        cipher: &Cipher,
        endpoint_id: Uuid,
    ) -> Result<(Self, Option<String>), DatabaseError> {
        if cipher.key_id() == NO_KEY {
            return Ok((self, None));
        }
        let ciphertext = cipher.encrypt(&owner(endpoint_id), &serde_json::json!(self).to_string())?;
        let url_credentials = self.url_credentials.map(|_| HIDDEN.to_owned());
        Ok((Self { url_credentials, ..Self::empty(mask::origin_only(&self.url)) }, Some(ciphertext)))
    }

    pub(super) fn empty(url: String) -> Self {
        Self { url, url_credentials: None, headers: "{}".into(), secret: None, secret_next: None }
    }
}

/// Authenticated with the ciphertext, so the wording cannot change.
fn owner(endpoint_id: Uuid) -> String {
    format!("endpoint {endpoint_id}")
}
