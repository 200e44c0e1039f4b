//! The section `watchdog` of the configuration file.

use std::path::Path;
use std::time::Duration;

use surehook_outbox::http::direct::Direct;
use surehook_outbox::model::endpoint::PAGERDUTY;
use surehook_webhook::Secret;

use super::input::{Hidden, InvalidKey};
use crate::model::alerts::PAGERDUTY_URL;

/// PagerDuty's routing keys have this length.
const ROUTING_KEY_CHARS: usize = 32;
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

section! {
    /// The watchdog's destination and thresholds. It is disabled unless `url` or a secret is set.
    pub struct WatchdogConfig {
        /// Receives the alerts. Optional for `pagerduty`.
        pub url: String = String::new(),
        /// Either `native` or `pagerduty`.
        pub format: String = "native".into(),
        /// The signing secret, or PagerDuty's routing key.
        pub secret: Hidden = Hidden::default(),
        /// A file with the secret.
        pub secret_file: String = String::new(),
        /// Allows a loopback or private address.
        pub allow_private: bool = false,
        /// Identifies this process in alerts. Empty: the host name.
        pub name: String = String::new(),
        /// Seconds between checks.
        pub every_s: u64 = 5,
        /// Seconds until an unavailable database causes an alert.
        pub database_unavailable_s: u64 = 30,
        /// Seconds until a stalled loop causes an alert.
        pub worker_stuck_s: u64 = 60,
        /// Seconds until a pending delivery causes an alert.
        pub oldest_pending_s: u32 = 3600,
    }
}

impl WatchdogConfig {
    /// Validates the settings, reads the secret file and returns the destination, or `None` if the watchdog is
    /// disabled.
    pub fn direct(&self) -> Result<Option<Direct>, InvalidKey> {
        let is_pagerduty = self.format == PAGERDUTY;
        if self.url.is_empty() && self.secret.0.is_empty() && self.secret_file.is_empty() {
            return Ok(None);
        }
        if !is_pagerduty && self.format != "native" {
            return Err(InvalidKey::stating("watchdog.format", "must be native or pagerduty"));
        }
        if self.every_s == 0 {
            return Err(InvalidKey::stating("watchdog.every_s", "must be at least 1"));
        }
        let url = match self.url.trim() {
            "" if is_pagerduty => PAGERDUTY_URL,
            "" => return Err(InvalidKey::stating("watchdog.url", "is required")),
            url if url.starts_with("http://") || url.starts_with("https://") => url,
            _ => return Err(InvalidKey::stating("watchdog.url", "must begin with https:// or http://")),
        };
        let text = match (self.secret.0.as_str(), self.secret_file.as_str()) {
            ("", "") => return Err(InvalidKey::stating("watchdog", "needs secret or secret_file")),
            ("", file) => {
                std::fs::File::open(Path::new(file)).and_then(crate::config::input::read_secret).map_err(|error| {
                    let file = super::input::displayed_secret_path(Path::new(file));
                    InvalidKey::stating("watchdog.secret_file", format!("{file} cannot be read: {error}"))
                })?
            }
            (text, "") => text.to_owned(),
            _ => return Err(InvalidKey::stating("watchdog.secret", "and watchdog.secret_file cannot both be set")),
        };
        let key = if self.secret_file.is_empty() { "watchdog.secret" } else { "watchdog.secret_file" };
        if is_pagerduty && text.chars().count() != ROUTING_KEY_CHARS {
            return Err(InvalidKey::because(
                key,
                format!("a PagerDuty routing key has {ROUTING_KEY_CHARS} characters"),
            ));
        }
        let secret =
            Secret::parse(&text).map_err(|error| InvalidKey::because(key, format!("invalid secret: {error}")))?;
        let format = self.format.clone();
        let allow_private = self.allow_private;
        Ok(Some(Direct { url: url.to_owned(), secret, format, allow_private, timeout: SEND_TIMEOUT }))
    }
}
