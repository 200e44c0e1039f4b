//! Encrypts the paths that are rendered from an endpoint's URL template, as `encrypted:KEY_NUMBER:CIPHERTEXT`.
//!
//! The keys belong to the endpoint, so a change of the master key leaves stored and in-flight deliveries readable. Each
//! template gets a new key, so an old backup does not reveal a later token.

use std::collections::BTreeMap;

use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::aead;

const PREFIX: &str = "encrypted:";
/// Authenticated with the ciphertext, so the wording cannot change.
const OWNER: &str = "a rendered URL";

/// Keys by number. The numbers are creation times, so they keep increasing after keys are discarded.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct PathKeys(BTreeMap<i64, [u8; 32]>);

impl PathKeys {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn add(&mut self, now: Timestamp) -> Result<(), String> {
        let key = super::random::random_key().map_err(|error| format!("cannot generate a key: {error}"))?;
        self.0.insert(now.as_microsecond().max(self.newest() + 1), key);
        Ok(())
    }

    /// Uses the newest key. Without one, returns the path unchanged.
    pub(crate) fn encrypt(&self, path: &str) -> Result<String, String> {
        let Some((number, key)) = self.0.last_key_value() else { return Ok(path.to_owned()) };
        Ok(format!("{PREFIX}{number}:{}", aead::encrypt(&cipher(*key), OWNER, path)?))
    }

    /// Also accepts an unencrypted path.
    pub(crate) fn decrypt(&self, stored: &str) -> Result<String, String> {
        let Some((number, ciphertext)) = split(stored) else { return Ok(stored.to_owned()) };
        self.0.get(&number).and_then(|key| aead::decrypt(&cipher(*key), OWNER, ciphertext)).ok_or_else(|| {
            "the rendered URL is damaged or its key was discarded; set the endpoint's URL to render it again".into()
        })
    }

    /// Whether the path needs a key that was added after these were read.
    pub(crate) fn are_older_than(&self, stored: &str) -> bool {
        split(stored).is_some_and(|(number, _)| number > self.newest())
    }

    fn newest(&self) -> i64 {
        self.0.last_key_value().map_or(0, |(number, _)| *number)
    }
}

impl std::fmt::Debug for PathKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

fn cipher(key: [u8; 32]) -> XChaCha20Poly1305 {
    XChaCha20Poly1305::new(&key.into())
}

fn split(stored: &str) -> Option<(i64, &str)> {
    let (number, ciphertext) = stored.strip_prefix(PREFIX)?.split_once(':')?;
    Some((number.parse().ok()?, ciphertext))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_key_is_distinguished_from_a_discarded_one() {
        let extended = |keys: &PathKeys, second| {
            let mut keys = keys.clone();
            keys.add(Timestamp::from_second(second).unwrap()).unwrap();
            keys
        };
        let first = extended(&PathKeys::default(), 2);
        let after_clock_step = extended(&first, 1);
        let after_reset = extended(&PathKeys::default(), 3);
        let [old, new] = [&first, &after_clock_step].map(|keys| keys.encrypt("/?token=t").unwrap());
        assert_eq!(after_clock_step.decrypt(&old).unwrap(), "/?token=t");
        assert!(first.decrypt(&new).is_err() && first.are_older_than(&new));
        assert!(after_reset.decrypt(&new).is_err() && !after_reset.are_older_than(&new));
    }
}
