//! Removes secrets from a connection string, so that it can be displayed.

use super::parameters::KNOWN;
use super::{ConnectionSettings, SettingsError, syntax};

const SECRETS: [&str; 5] = ["oauth_client_secret", "password", "scram_client_key", "scram_server_key", "sslpassword"];

impl ConnectionSettings {
    /// Rewrites a connection string in keyword/value form without passwords and keys, and reports whether it had any.
    /// The result is built from the parsed settings, so a password that a later one overrides cannot remain in it.
    pub fn without_secrets(text: &str) -> Result<(String, bool), SettingsError> {
        let parameters = syntax::parse(text)?;
        let public = KNOWN.iter().filter(|(name, _)| !SECRETS.contains(name));
        let pairs: Vec<_> =
            public.filter_map(|(name, _)| Some(format!("{name}={}", quote(parameters.text(name)?)))).collect();
        Ok((pairs.join(" "), SECRETS.iter().any(|name| parameters.bytes(name).is_some())))
    }
}

fn quote(value: &str) -> String {
    if value.is_empty() || value.contains(|c: char| c.is_whitespace() || matches!(c, '\'' | '\\')) {
        format!("'{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
    } else {
        value.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_password_is_removed() {
        for (text, public, had_secret) in [
            ("postgres://app:a/b@db:6432/hooks", "dbname=hooks host=db port=6432 user=app", true),
            ("postgres://db?pass%77ord=x", "host=db", true),
            (r"host='/it\'s here' password = 'a b'", r"host='/it\'s here'", true),
            ("postgres://db", "host=db", false),
        ] {
            assert_eq!(ConnectionSettings::without_secrets(text).unwrap(), (public.to_owned(), had_secret));
        }
    }
}
