//! Selects the receiver's environment variables that a build must not inherit. Anybody who can push controls a build.

use std::ffi::{OsStr, OsString};

use surehook_runtime::ConnectionSettings;
use surehook_webhook::Secrets;

/// A shorter secret, such as `test`, can be the value of an unrelated variable.
const RECOGNIZED_SECRET_BYTES_MIN: usize = 12;

/// The names of surehook's own variables, and of those with a credential that this receiver uses. Logs the latter.
pub(super) fn withheld(database: &ConnectionSettings, secrets: &Secrets) -> Vec<OsString> {
    let mut own = Vec::new();
    let mut credentials = Vec::new();
    for (name, value) in std::env::vars_os() {
        if name.as_encoded_bytes().starts_with(b"SUREHOOK_") {
            own.push(name);
        } else if is_credential(&name.to_string_lossy(), &value, database, secrets) {
            credentials.push(name);
        }
    }

    if !credentials.is_empty() {
        tracing::warn!(variables = ?credentials, "builds do not inherit the variables with this receiver's credentials");
    }
    [own, credentials].concat()
}

fn is_credential(name: &str, value: &OsStr, database: &ConnectionSettings, secrets: &Secrets) -> bool {
    let mut signing = std::iter::once(&secrets.primary).chain(&secrets.next);
    let is_secret = value.len() >= RECOGNIZED_SECRET_BYTES_MIN && signing.any(|secret| value == secret.expose_text());
    is_secret || database.has_credential_in(name, value)
}

#[cfg(test)]
mod tests {
    use surehook_webhook::Secret;

    use super::*;

    #[test]
    fn only_the_credentials_in_use_are_recognized() {
        const WITH_PASSWORD: &str = "postgres://ci:ours@db/inbox";
        let secrets =
            Secrets { primary: Secret::parse("a signing secret").unwrap(), next: Some(Secret::parse("test").unwrap()) };
        for (url, name, value, expected) in [
            (WITH_PASSWORD, "PGPASSWORD", "ours", true),
            (WITH_PASSWORD, "PGPASSWORD", "that of the build", false),
            (WITH_PASSWORD, "DATABASE_URL", "postgres://ci:ours@db/shop", true),
            (WITH_PASSWORD, "DATABASE_URL", "postgres://shop:another@db/shop", false),
            (WITH_PASSWORD, "PGHOST", "db", false),
            ("host=/embedded", "PGPASSWORD", "that of the build", false),
            ("host=/embedded", "DATABASE_URL", "postgres://db/shop", false),
            ("host=/embedded", "PGSERVICEFILE", "/services", false),
            ("passfile=/passwords", "PGPASSFILE", "/passwords", true),
            ("passfile=/passwords password=ours", "PGPASSFILE", "/passwords", false),
            ("sslkey=/key", "PGSSLKEY", "/key", true),
            ("sslkey=/key", "PGSSLKEY", "/another", false),
            ("host=/embedded", "WEBHOOK_SECRET", "a signing secret", true),
            ("host=/embedded", "NODE_ENV", "test", false),
        ] {
            let database = ConnectionSettings::parse(url).unwrap();
            assert_eq!(is_credential(name, OsStr::new(value), &database, &secrets), expected, "{url}: {name}={value}");
        }
    }
}
