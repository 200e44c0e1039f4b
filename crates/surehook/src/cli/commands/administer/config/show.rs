//! `surehook config show`: prints the effective settings as TOML or JSON.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};
use surehook_app::views::mask::{HIDDEN, Mask};
use surehook_core::config::document::setting_names;
use surehook_core::config::file::Config;
use surehook_core::config::input::is_inline_secret;
use surehook_runtime::ConnectionSettings;

use crate::cli::client::connect::data_dir;
use crate::cli::globals::{Globals, Source};
use crate::cli::output::{CliError, Out};

#[derive(Serialize)]
struct Setting {
    value: Value,
    #[serde(flatten)]
    source: Source,
}

pub(super) fn run(globals: &Globals, out: Out) -> Result<(), CliError> {
    let configuration = &globals.configuration;
    let mut config = configuration.settings.clone();
    if config.data_dir.is_empty() {
        config.data_dir = data_dir(globals).display().to_string();
    }
    if !globals.reveal {
        mask_secrets(&mut config);
    }
    let names = setting_names();
    let values = json!(config);
    let setting = |name: &str| Setting {
        value: name.split('.').fold(&values, |value, part| &value[part]).clone(),
        source: configuration.source(name),
    };
    let settings: BTreeMap<_, _> = names.iter().map(|name| (name.as_str(), setting(name))).collect();
    let file = configuration.file.document().map(|document| document.path.to_string_lossy());
    out.verbatim(&json!({ "file": file, "settings": settings }), || {
        format!("# Configuration file: {}\n\n{}", configuration.file, as_toml(&names, &settings))
    })
}

fn as_toml(names: &[String], settings: &BTreeMap<&str, Setting>) -> String {
    let mut lines = Vec::new();
    let mut current = "";
    for name in names {
        let (section, key) = name.split_once('.').unwrap_or(("", name));
        if section != current {
            lines.push(format!("\n[{section}]"));
            current = section;
        }
        let Setting { value, source } = &settings[name.as_str()];
        // Strings, numbers, booleans and arrays in JSON are also valid TOML.
        let assignment = format!("{key} = {value}");
        lines.push(format!("{assignment:<40} # {source}"));
    }
    lines.join("\n")
}

fn mask_secrets(config: &mut Config) {
    config.public_url = Mask::Hide.url(&config.public_url);
    if !config.database.url.0.is_empty() {
        config.database.url.0 = masked_database_url(&config.database.url.0).unwrap_or_else(|| HIDDEN.into());
    }
    if let Some((_, host)) = config.outbound.proxy.0.rsplit_once('@') {
        config.outbound.proxy.0 = format!("http://{HIDDEN}@{host}");
    }
    if is_inline_secret(&config.master_key_file) {
        config.master_key_file = HIDDEN.into();
    }
    for secret in [&mut config.watchdog.url, &mut config.watchdog.secret.0, &mut config.alerts.heartbeat_url.0] {
        if !secret.is_empty() {
            *secret = HIDDEN.into();
        }
    }
}

/// Returns `None` for a malformed URL, in which the password can be mistaken for any other part.
fn masked_database_url(url: &str) -> Option<String> {
    ConnectionSettings::with_environment(url).ok().filter(|_| url.matches('@').count() <= 1)?;
    let (public, has_secret) = ConnectionSettings::without_secrets(url).ok()?;
    Some(if has_secret { format!("{public} password={HIDDEN}") } else { public })
}
