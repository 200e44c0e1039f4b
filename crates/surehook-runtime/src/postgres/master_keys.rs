//! Master keys, and the file that holds them.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305};
use parking_lot::Mutex;
use secrecy::SecretString;
use sha2::{Digest as _, Sha256};

const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;
const FILE_BYTES_MAX: u64 = 64 * 1024;

/// The keys of a key file: one per line, each 32 bytes in base64, the newest last. `#` starts a comment.
///
/// The file is read again when the database needs an unknown key, so a rotation needs no restart.
#[derive(Clone, Debug)]
pub struct MasterKeys(Arc<KeyFile>);

#[derive(Debug)]
struct KeyFile {
    path: PathBuf,
    /// False for a pipe, which can be read only once.
    is_regular: bool,
    keys: Mutex<Vec<Key>>,
}

#[derive(Clone)]
/// One master key.
pub struct Key {
    /// Its fingerprint, which is not secret.
    pub id: String,
    /// The cipher that uses it.
    pub aead: XChaCha20Poly1305,
}

impl MasterKeys {
    /// Reads a key file in UTF-8 or UTF-16. Errors never quote its contents.
    pub fn read(path: impl AsRef<Path>) -> io::Result<Self> {
        let path = std::path::absolute(path)?;
        Ok(Self(Arc::new(KeyFile { keys: Mutex::new(read_file(&path)?), is_regular: path.is_file(), path })))
    }

    /// Generates a key. Returns its id, and its text for a key file.
    pub fn generate() -> io::Result<(String, SecretString)> {
        let mut bytes = [0; KEY_BYTES];
        getrandom::fill(&mut bytes).map_err(|error| io::Error::other(error.to_string()))?;
        Ok((Key::new(bytes).id, STANDARD.encode(bytes).into()))
    }

    /// The absolute path of the file.
    pub fn path(&self) -> &Path {
        &self.0.path
    }

    /// The keys' fingerprints, the newest last. They are not secret.
    pub fn ids(&self) -> Vec<String> {
        self.0.keys.lock().iter().map(|key| key.id.clone()).collect()
    }

    /// The key with this fingerprint. Reads the file again if it is unknown.
    pub fn find(&self, id: &str) -> io::Result<Option<Key>> {
        let loaded = || self.0.keys.lock().iter().find(|key| key.id == id).cloned();
        // Reading a pipe again would block.
        if loaded().is_none() && self.path().is_file() {
            let keys = read_file(self.path())?;
            *self.0.keys.lock() = keys;
        }
        Ok(loaded())
    }

    /// Whether the file has lost the key with this fingerprint, so that the next start would fail. It is false for a
    /// pipe. The keys in memory stay as they are.
    #[doc(hidden)]
    pub fn is_missing_from_file(&self, id: &str) -> io::Result<bool> {
        if !self.0.is_regular {
            return Ok(false);
        }
        Ok(read_file(self.path())?.iter().all(|key| key.id != id))
    }
}

impl Key {
    /// The key that consists of these bytes.
    pub fn new(bytes: [u8; KEY_BYTES]) -> Self {
        let digest = Sha256::new().chain_update("surehook master key").chain_update(bytes).finalize();
        Self { id: hex::encode(&digest[..ID_BYTES]), aead: XChaCha20Poly1305::new(&bytes.into()) }
    }

    /// Also accepts quotes, the URL-safe alphabet and missing padding.
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim_matches(['"', '\'']).trim_end_matches('=').replace('-', "+").replace('_', "/");
        Some(Self::new(STANDARD_NO_PAD.decode(text).ok()?.try_into().ok()?))
    }
}

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Key").field(&self.id).finish()
    }
}

fn read_file(path: &Path) -> io::Result<Vec<Key>> {
    let mut file = std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1);
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let keys = if file.limit() == 0 { Err(format!("it is larger than {FILE_BYTES_MAX} bytes")) } else { parse(&bytes) };
    keys.map_err(|problem| io::Error::new(io::ErrorKind::InvalidData, problem))
}

fn parse(bytes: &[u8]) -> Result<Vec<Key>, String> {
    // Keys are ASCII, so dropping the other bytes removes byte order marks and invisible spaces, and decodes UTF-16. This
    // also reads a file to which another program appended a key in a different encoding.
    let text: String = bytes.iter().copied().filter(|byte| byte.is_ascii() && *byte != 0).map(char::from).collect();
    let mut keys = Vec::new();
    for (line, number) in text.replace("\r\n", "\n").split(['\n', '\r']).zip(1..) {
        let line = line.split('#').next().unwrap_or_default().trim_matches(|c: char| !c.is_ascii_graphic());
        if !line.is_empty() {
            let invalid =
                || format!("line {number} is not a key; expected {KEY_BYTES} bytes in base64 (44 characters)");
            keys.push(Key::parse(line).ok_or_else(invalid)?);
        }
    }
    if keys.is_empty() { Err("it contains no key".into()) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_file_variants_parse_to_the_same_key() {
        let key = STANDARD.encode([0xfb; KEY_BYTES]);
        let id = Key::new([0xfb; KEY_BYTES]).id;
        let url_safe = key.replace('+', "-").replace('/', "_").replace('=', "");
        for text in [format!("\u{feff}{key}\r\n"), format!("# clé\r\r\t\"{key}\"\u{a0} # new\n\n"), url_safe, key] {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
            for file in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(parse(&file).unwrap()[0].id, id, "{text:?}");
            }
        }
    }

    #[test]
    fn an_invalid_line_is_reported_by_number() {
        assert_eq!(parse(b"# empty\n").unwrap_err(), "it contains no key");
        let valid = STANDARD.encode([1; KEY_BYTES]);
        for line in [STANDARD.encode([1; 16]), hex::encode([1; KEY_BYTES]), valid.repeat(2), "a password".into()] {
            let error = parse(format!("{valid}\r\n{line}").as_bytes()).unwrap_err();
            assert!(error.starts_with("line 2 ") && !error.contains(&line), "{error}");
        }
    }
}
