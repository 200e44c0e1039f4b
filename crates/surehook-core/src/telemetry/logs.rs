//! Logging to standard error, as text or JSON. `SUREHOOK_LOG` sets the filter, such as `info` or `surehook=debug`.

use tracing_subscriber::EnvFilter;

use crate::telemetry::log_queue::StandardError;
use crate::telemetry::terminal::LogWriter;

/// The modules that a filter may name as `surehook::MODULE`, with the target under which each logs.
const TARGETS: &[(&str, &str)] = &[
    ("alerting", "surehook_alerting"),
    ("app", "surehook_app"),
    ("capture", "surehook_capture::capture"),
    ("config", "surehook_core::config"),
    ("files", "surehook_core::files"),
    ("forge", "surehook_forge"),
    ("git", "surehook_git"),
    ("listener", "surehook_core::listener"),
    ("model", "surehook_core::model"),
    ("payload", "surehook_capture::payload"),
    ("postgres", "surehook_store::postgres"),
    ("receiver", "surehook_receiver"),
    ("repository", "surehook_capture::repository"),
    ("routing", "surehook_capture::routing"),
    ("store", "surehook_store"),
    ("telemetry", "surehook_core::telemetry"),
    ("web", "surehook_web"),
];

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging with `filter`, or `info` by default. Later calls have no effect. Fails if the filter is invalid.
pub fn start(style: Style, filter: Option<&str>) -> Result<(), String> {
    // At the debug level, the driver logs the parameters of every statement, including secrets.
    let directives = format!("{},tokio_postgres::query=off", with_crate_targets(filter.unwrap_or("info")));
    let filter = EnvFilter::try_new(directives).map_err(|error| error.to_string())?;
    // A full disk or a closed pipe must not stop the process.
    let lines = tracing_subscriber::fmt().with_env_filter(filter).log_internal_errors(false);
    let lines = lines.with_writer(|| LogWriter(StandardError)).with_target(false);
    // Keep the subscriber of an embedding program, if it has installed one.
    let _ = match style {
        Style::Text => lines.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).try_init(),
        Style::Json => lines.json().flatten_event(true).try_init(),
    };
    Ok(())
}

/// Replaces each released module path in a filter with its target. A target matches by prefix, so `surehook` alone
/// selects every crate.
fn with_crate_targets(filter: &str) -> String {
    let mut filter = filter.to_owned();
    for (module, target) in TARGETS {
        filter = filter.replace(&format!("surehook::{module}"), target);
    }
    filter
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_with_released_module_paths_selects_their_crates() {
        for (filter, expected) in [
            ("surehook=debug,info", "surehook=debug,info"),
            ("surehook::server::scan=trace", "surehook::server::scan=trace"),
            ("warn,surehook::web::git=debug", "warn,surehook_web::git=debug"),
            ("surehook::capture=debug,surehook::git=off", "surehook_capture::capture=debug,surehook_git=off"),
            ("surehook_outbox::store=debug", "surehook_outbox::store=debug"),
        ] {
            assert_eq!(with_crate_targets(filter), expected);
        }
    }
}
