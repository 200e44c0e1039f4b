//! Generates keys and secrets.

use surehook_webhook::Secret;

/// Returns 32 bytes from the system's random number generator.
pub fn random_key() -> Result<[u8; 32], getrandom::Error> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map(|()| key)
}

/// Returns a new signing secret.
pub fn generate_secret() -> Result<Secret, getrandom::Error> {
    random_key().map(Secret::generate)
}
