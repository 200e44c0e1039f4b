//! The confidential columns of an endpoint, which are encrypted as one value, except for the client key.

use secrecy::ExposeSecret as _;
use serde::{Deserialize, Serialize};
use surehook_runtime::{DatabaseError, Sql, read_row};
use tokio_postgres::Row;
use uuid::Uuid;

use super::cipher::{Cipher, NO_KEY, damaged};
use crate::model::mask::{self, HIDDEN};

pub(super) const COLUMNS: &str =
    "endpoint_id, key_id, ciphertext, url, url_credentials, headers::text AS headers, secret, secret_next, client_key";

/// Each field is the column of the same name. The JSON form is stored, so the names cannot change.
#[derive(Serialize, Deserialize)]
pub(in crate::store) struct EndpointSecrets {
    pub(in crate::store) url: String,
    pub(in crate::store) url_credentials: Option<String>,
    pub(in crate::store) headers: String,
    pub(in crate::store) secret: Option<String>,
    pub(in crate::store) secret_next: Option<String>,
    /// Encrypted in its own column, and so no member of the JSON form.
    #[serde(skip)]
    pub(in crate::store) client_key: Option<String>,
}

impl EndpointSecrets {
    /// Reads a row that includes [`COLUMNS`], and decrypts it if necessary.
    pub(in crate::store) fn from_row(client: &impl Sql, row: &Row) -> Result<Self, DatabaseError> {
        let Some(ciphertext) = row.try_get::<_, Option<&str>>("ciphertext")? else {
            return Ok(read_row!(row => Self { url, url_credentials, headers, secret, secret_next, client_key }));
        };
        let owner = owner(row.try_get("endpoint_id")?);
        let cipher = Cipher::with_key(client, row.try_get("key_id")?)?;
        let json = cipher.decrypt(&owner, ciphertext)?;
        let secrets: Self = serde_json::from_str(json.expose_secret()).map_err(|_| damaged(&owner))?;
        let key_owner = client_key_owner(row.try_get("endpoint_id")?);
        let stored: Option<&str> = row.try_get("client_key")?;
        let client_key = stored.map(|stored| cipher.decrypt(&key_owner, stored)).transpose()?;
        Ok(Self { client_key: client_key.map(|key| key.expose_secret().to_owned()), ..secrets })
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
        let client_key = self.client_key.map(|key| cipher.encrypt(&client_key_owner(endpoint_id), &key)).transpose()?;
        Ok((Self { url_credentials, client_key, ..Self::empty(mask::origin_only(&self.url)) }, Some(ciphertext)))
    }

    pub(super) fn empty(url: String) -> Self {
        Self { url, url_credentials: None, headers: "{}".into(), secret: None, secret_next: None, client_key: None }
    }
}

/// Authenticated with the ciphertext, so the wording cannot change.
fn owner(endpoint_id: Uuid) -> String {
    format!("endpoint {endpoint_id}")
}

/// Authenticated too.
fn client_key_owner(endpoint_id: Uuid) -> String {
    format!("the client key of endpoint {endpoint_id}")
}
