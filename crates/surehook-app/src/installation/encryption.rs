//! Enables, inspects, rotates and removes the encryption of stored secrets.

use std::os::unix::fs::PermissionsExt as _;

use serde::{Deserialize, Serialize};
use serde_json::json;
use surehook_capture::routing::Routing;
use surehook_core::model::message::Warning;
use surehook_outbox::store::endpoints::endpoint_lists::{self, EndpointColumns};
use surehook_outbox::store::installation::encryption::rekey::finish_encryption;
use surehook_outbox::store::installation::encryption::{self, IfUnreadable, Rekey};
use surehook_runtime::error::error_chain;
use surehook_runtime::{Database, DatabaseError, MasterKeys, admission};
use surehook_store::forges::remotes::secrets::{self as remote_secrets, Table};
use utoipa::ToSchema;

use crate::{App, AppError, WithWarnings};

/// The state of encryption.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct EncryptionStatus {
    /// The key that encrypts the secrets. Null if they are not encrypted.
    pub(crate) key_id: Option<String>,
    /// The keys in the key file, the newest last.
    pub available_key_ids: Vec<String>,
}

/// A change of the key in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum KeyChange {
    /// Starts using the newest key, unless secrets are already encrypted.
    Encrypt,
    /// Switches to the newest key.
    Rotate,
    Decrypt,
    /// Switches to the newest key or to none, and discards the secrets that cannot be decrypted.
    Reset,
}

/// Fails if the secrets are encrypted with a key that this process does not have.
pub async fn require_key(database: &Database) -> Result<(), AppError> {
    encryption::require_key(&database.session().await?).await.map_err(|error| {
        unreadable(error, "Set SUREHOOK_MASTER_KEY_FILE or --master-key-file to a file with that key. If it is lost, see: surehook key reset --help")
    })
}

/// Encrypts the secrets if a key is configured for the first time, and checks the key otherwise.
pub async fn activate(database: &Database) -> Result<(), AppError> {
    let current = read(database).await?;
    if current.key_id.is_some() {
        require_key(database).await?;
        let has_plain_templates = encryption::has_plain_templates(&database.session().await?).await?;
        // A damaged secret prevents the conversion, but must not stop the other endpoints.
        if has_plain_templates {
            match change(&App::new(database.clone()), KeyChange::Encrypt).await {
                Ok(encrypted) => encrypted.warnings.iter().for_each(|warning| tracing::warn!("{warning}")),
                Err(error) => tracing::warn!(%error, "cannot encrypt the URL templates"),
            }
        }
        return Ok(());
    }
    if let Some(key_id) = current.available_key_ids.last() {
        let encrypted = change(&App::new(database.clone()), KeyChange::Encrypt).await?;
        tracing::info!(%key_id, "encrypted the stored secrets; every process now needs the master key");
        for warning in encrypted.warnings {
            tracing::warn!("{warning}");
        }
    }
    Ok(())
}

/// Reports the key in use. Fails unless every secret can be decrypted.
pub async fn status(app: &App) -> Result<WithWarnings<EncryptionStatus>, AppError> {
    let value = read(&app.database).await?;
    let keys = app.database.settings().master_keys();
    let mut warnings = Vec::from_iter(keys.and_then(check_permissions).map(Warning::from));
    if value.key_id.is_some() {
        require_key(&app.database).await?;
        warnings.extend(check_secrets(&app.database).await.map_err(damaged)?.into_iter().map(Warning::from));
    } else if keys.is_some() {
        warnings.push("A key file is configured but not in use. The next server or worker that starts with it encrypts the secrets.".into());
    }
    Ok(WithWarnings { value, warnings })
}

/// Converts all secrets atomically, while servers and workers keep running.
pub async fn change(app: &App, change: KeyChange) -> Result<WithWarnings<EncryptionStatus>, AppError> {
    let if_unreadable = if change == KeyChange::Reset { IfUnreadable::Discard } else { IfUnreadable::Fail };
    if if_unreadable == IfUnreadable::Fail {
        require_key(&app.database).await?;
    }
    let current = read(&app.database).await?;
    let key_id = current.key_after(change)?;
    let convert = async { rekey(&app.database, key_id, if_unreadable).await.map_err(damaged) };
    let details = json!({ "previous_key_id": current.key_id });
    let (rekey, losses) = app.audited(&format!("key.{change}"), key_id.unwrap_or("none"), details, convert).await?;
    app.wake_workers().await;
    let is_encrypting = change == KeyChange::Encrypt || (current.key_id.is_none() && key_id.is_some());
    let unfinished = if is_encrypting { finish(&app.database, &rekey).await } else { None };
    let mut changed = status(app).await?;
    changed.warnings.extend(losses.into_iter().chain(unfinished).map(Warning::from));
    Ok(changed)
}

/// Returns a warning instead of an error, because the change has committed.
async fn finish(database: &Database, rekey: &Rekey) -> Option<String> {
    let cause = match finish_encryption(database, rekey).await {
        Ok(true) => return None,
        Ok(false) => "an earlier transaction is still open".into(),
        Err(error) => error_chain(&error),
    };
    Some(format!("A URL that was being stored may be unencrypted ({cause}). Later, run: surehook key encrypt"))
}

impl EncryptionStatus {
    pub fn summary(&self) -> String {
        self.key_id.as_ref().map_or("not encrypted".into(), |id| format!("encrypted with master key {id}"))
    }

    fn key_after(&self, change: KeyChange) -> Result<Option<&str>, AppError> {
        let current = self.key_id.as_deref();
        let newest = self.available_key_ids.last().map(String::as_str);
        match change {
            KeyChange::Encrypt | KeyChange::Rotate if newest.is_none() => {
                Err(AppError::invalid("No key file is configured.")
                    .hint("Create one with `surehook key generate FILE`, and set SUREHOOK_MASTER_KEY_FILE."))
            }
            KeyChange::Rotate if newest == current => {
                Err(AppError::conflict("The last key in the key file is already in use.")
                    .hint("Add a new one with: surehook key generate --add FILE"))
            }
            KeyChange::Encrypt => Ok(current.or(newest)),
            KeyChange::Rotate | KeyChange::Reset => Ok(newest),
            KeyChange::Decrypt => Ok(None),
        }
    }
}

async fn read(database: &Database) -> Result<EncryptionStatus, DatabaseError> {
    let key_id = encryption::key_id(&database.session().await?).await?;
    Ok(EncryptionStatus {
        key_id,
        available_key_ids: database.settings().master_keys().map(MasterKeys::ids).unwrap_or_default(),
    })
}

/// Also returns a warning for each discarded secret.
async fn rekey(
    database: &Database,
    key_id: Option<&str>,
    if_unreadable: IfUnreadable,
) -> Result<(Rekey, Vec<String>), DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let rekey = Rekey::begin(&transaction, key_id, if_unreadable).await?;
    let remotes = Table::REMOTES.rekey(&transaction, if_unreadable).await?;
    let forges = Table::FORGES.rekey(&transaction, if_unreadable).await?;
    transaction.commit().await?;
    let endpoints = rekey.discarded.iter().map(|name| {
        format!("Endpoint {name} is paused. Enter its URL, headers and secret with `surehook endpoint set {name}`, then resume it.")
    });
    let remotes = remotes.iter().map(|name| {
        format!(
            "Repository {name} lost its credential or hook secret. Replace them with: surehook repo set-remote {name}"
        )
    });
    let forges = forges.iter().map(|name| {
        format!("Forge connection {name} lost its secrets. Replace them with: surehook forge set {name} --token-file FILE --rotate-hook-secret (for a GitHub App, use --app-key-file)")
    });
    let losses = endpoints.chain(remotes).chain(forges).collect();
    Ok((rekey, losses))
}

/// Decrypts every secret, and returns a warning if some are not encrypted.
async fn check_secrets(database: &Database) -> Result<Option<String>, DatabaseError> {
    for batch in endpoint_lists::all_batches(database, false).await? {
        let decrypt = async {
            let found = batch.read(database, EndpointColumns::WithoutAuthorities).await?;
            let ids = Vec::from_iter(found.iter().map(|endpoint| endpoint.endpoint_id));
            Routing::load_many(&database.session().await?, &ids).await
        };
        admission::transient(decrypt).await?;
    }
    let session = database.session().await?;
    remote_secrets::verify(&session).await?;
    let has_plain_templates = encryption::has_plain_templates(&session).await?;
    Ok(has_plain_templates.then(|| "URL templates are not encrypted yet. Run: surehook key encrypt".into()))
}

fn check_permissions(keys: &MasterKeys) -> Option<String> {
    let is_public = keys.path().metadata().ok()?.permissions().mode() & 0o006 != 0;
    is_public.then(|| format!("The key file is accessible to all users. Run: chmod o= {}", keys.path().display()))
}

fn damaged(error: DatabaseError) -> AppError {
    unreadable(error, "Restore a backup, or see: surehook key reset --help")
}

fn unreadable(error: DatabaseError, hint: &str) -> AppError {
    match error {
        DatabaseError::Unsuitable(problem) => {
            AppError::unavailable(format!("Cannot use the database: {problem}.")).hint(hint)
        }
        error => error.into(),
    }
}
