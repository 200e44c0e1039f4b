//! Encrypts an endpoint's URL template, which is `template.path` in its routing settings.

use secrecy::ExposeSecret as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use tokio_postgres::Row;
use uuid::Uuid;

use super::cipher::{Cipher, NO_KEY, damaged};
use crate::model::endpoint::TEMPLATE;
use crate::model::path_keys::PathKeys;
use crate::model::routing::HIDDEN_TEMPLATE;
use crate::store::installation::clock;

const POINTER: &str = "/template/path";

/// The contents of `endpoints.template_secrets`. The JSON form is stored, so the names cannot change.
#[derive(Default, Serialize, Deserialize)]
pub(in crate::store) struct TemplateSecrets {
    template: Option<String>,
    pub(in crate::store) path_keys: PathKeys,
}

impl TemplateSecrets {
    /// Reads a row that has `endpoint_id`, `key_id` and `template_secrets`.
    pub(in crate::store) fn from_row(client: &impl Sql, row: &Row) -> Result<Self, DatabaseError> {
        let Some(stored) = row.try_get::<_, Option<&str>>("template_secrets")? else { return Ok(Self::default()) };
        let owner = owner(row.try_get("endpoint_id")?);
        let json = Cipher::with_key(client, row.try_get("key_id")?)?.decrypt(&owner, stored)?;
        serde_json::from_str(json.expose_secret()).map_err(|_| damaged(&owner))
    }

    /// Puts the template back into stored routing settings.
    pub(in crate::store) fn reveal(&self, routing: Option<&str>) -> Result<Option<String>, DatabaseError> {
        let (Some(routing), Some(template)) = (routing, &self.template) else { return Ok(routing.map(Into::into)) };
        let mut routing = parse(routing)?;
        if let Some(path) = routing.pointer_mut(POINTER).filter(|path| path.as_str() == Some(HIDDEN_TEMPLATE)) {
            *path = template.as_str().into();
        }
        Ok(Some(routing.to_string()))
    }

    /// The keys for new renderings, which are encrypted only while their template is.
    pub(in crate::store) fn into_active_keys(self) -> PathKeys {
        if self.template.is_some() { self.path_keys } else { PathKeys::default() }
    }

    /// Stores routing settings, without their template if `cipher` has a key. `is_new_url` outdates the stored paths.
    pub(in crate::store) async fn write(
        &mut self,
        client: &impl Sql,
        cipher: &Cipher,
        endpoint_id: Uuid,
        routing: Option<&str>,
        is_new_url: bool,
    ) -> Result<(), DatabaseError> {
        let mut routing = routing.map(parse).transpose()?;
        let previous = self.template.take();
        if cipher.key_id() != NO_KEY {
            if let Some(Value::String(path)) = routing.as_mut().and_then(|routing| routing.pointer_mut(POINTER)) {
                self.template = Some(std::mem::replace(path, HIDDEN_TEMPLATE.into()));
            }
            if self.template != previous || self.path_keys.is_empty() {
                self.add_key(client).await?;
            }
        }
        let stored = (!self.path_keys.is_empty())
            .then(|| cipher.encrypt(&owner(endpoint_id), &json!(self).to_string()))
            .transpose()?;
        // The foreign key on `key_id` rejects a cipher that is no longer current.
        statement!(
            WRITE_ROUTING = "
            UPDATE endpoints SET (routing, template_secrets, key_id, updated_at)
                               = ($2::text::jsonb, $3, $4, clock_timestamp()),
                   url_changed_at = CASE WHEN $5 THEN clock_timestamp() ELSE url_changed_at END
             WHERE endpoint_id = $1"
        );
        let routing = routing.as_ref().map(Value::to_string);
        client.run(&WRITE_ROUTING, &[&endpoint_id, &routing, &stored, &cipher.key_id(), &is_new_url]).await.map(drop)
    }

    pub(super) async fn add_key(&mut self, client: &impl Sql) -> Result<(), DatabaseError> {
        let now = clock::now(client).await?;
        self.path_keys.add(now).map_err(DatabaseError::Unsuitable)
    }
}

/// Whether secrets are encrypted but templates are not yet. A [`Rekey`](super::Rekey) converts them.
pub async fn has_plain_templates(client: &impl Sql) -> Result<bool, DatabaseError> {
    statement!(
        HAS_PLAIN_TEMPLATES = "
        SELECT EXISTS (SELECT FROM endpoints WHERE format = $1 AND key_id <> 'none'
                          AND routing IS NOT NULL AND template_secrets IS NULL)"
    );
    client.fetch_value(&HAS_PLAIN_TEMPLATES, &[&TEMPLATE]).await
}

/// The URL template in routing settings.
pub(in crate::store) fn url_template(routing: Option<&str>) -> Result<Option<String>, DatabaseError> {
    let Some(routing) = routing else { return Ok(None) };
    Ok(parse(routing)?.pointer(POINTER).and_then(Value::as_str).map(str::to_owned))
}

fn parse(routing: &str) -> Result<Value, DatabaseError> {
    serde_json::from_str(routing)
        .map_err(|error| DatabaseError::Unsuitable(format!("the routing settings are not valid JSON: {error}")))
}

/// Authenticated with the ciphertext, so the wording cannot change.
fn owner(endpoint_id: Uuid) -> String {
    format!("the URL template of endpoint {endpoint_id}")
}
