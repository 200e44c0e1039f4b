//! Converts between a secret and its stored form, with the master key that the database names.

use secrecy::SecretString;
use surehook_runtime::postgres::master_keys::Key;
use surehook_runtime::postgres::session::master_keys;
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};

use crate::model::aead;

/// The key id of unencrypted secrets.
pub(super) const NO_KEY: &str = "none";

/// Encrypts and decrypts with one master key. For the key id `none`, it leaves values unchanged.
#[derive(Clone, Debug)]
pub struct Cipher(Option<Key>);

impl Cipher {
    /// The cipher for new secrets. In a transaction, the key cannot change before the commit.
    pub async fn current(client: &impl Sql) -> Result<Self, DatabaseError> {
        statement!(LOCK_KEY_ID = "SELECT key_id FROM outbox_master_key FOR KEY SHARE");
        let row = client.fetch_one(&LOCK_KEY_ID, &[]).await?;
        Self::with_key(client, row.try_get(0)?)
    }

    /// The cipher for a stored key id. Fails if the connection's [`MasterKeys`](surehook_runtime::MasterKeys) lack that key.
    pub fn with_key(client: &impl Sql, key_id: &str) -> Result<Self, DatabaseError> {
        if key_id == NO_KEY {
            return Ok(Self(None));
        }
        let problem = match master_keys(client).map(|keys| keys.find(key_id)) {
            Some(Ok(Some(key))) => return Ok(Self(Some(key))),
            Some(Ok(None)) => "the key file does not contain that key".to_owned(),
            Some(Err(error)) => format!("the key file cannot be read: {error}"),
            None => "no key file is configured".to_owned(),
        };
        Err(DatabaseError::Unsuitable(format!("secrets are encrypted with master key {key_id}, but {problem}")))
    }

    /// The id to store with a value.
    pub fn key_id(&self) -> &str {
        self.0.as_ref().map_or(NO_KEY, |key| key.id.as_str())
    }

    /// Returns the stored form. `owner` identifies the value, so that a copy in another row cannot be decrypted.
    pub fn encrypt(&self, owner: &str, secret: &str) -> Result<String, DatabaseError> {
        let Some(key) = &self.0 else { return Ok(secret.to_owned()) };
        aead::encrypt(&key.aead, owner, secret).map_err(DatabaseError::Unsuitable)
    }

    /// Reverses [`Self::encrypt`]. Fails if the value was modified or has another owner.
    pub fn decrypt(&self, owner: &str, stored: &str) -> Result<SecretString, DatabaseError> {
        let Some(key) = &self.0 else { return Ok(stored.into()) };
        aead::decrypt(&key.aead, owner, stored).map(SecretString::from).ok_or_else(|| damaged(owner))
    }
}

pub(super) fn damaged(owner: &str) -> DatabaseError {
    DatabaseError::Unsuitable(format!("cannot decrypt {owner}: the stored value is damaged"))
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret as _;

    use super::*;

    #[test]
    fn decryption_fails_with_another_key_or_owner() {
        let [cipher, other] = [1, 2].map(|byte| Cipher(Some(Key::new([byte; 32]))));
        let stored = cipher.encrypt("a", "secret").unwrap();
        assert_ne!(stored, cipher.encrypt("a", "secret").unwrap());
        assert_eq!(cipher.decrypt("a", &stored).unwrap().expose_secret(), "secret");
        assert!(cipher.decrypt("b", &stored).is_err());
        assert!(other.decrypt("a", &stored).is_err());
        assert!((0..stored.len()).all(|length| cipher.decrypt("a", &stored[..length]).is_err()));
    }
}
