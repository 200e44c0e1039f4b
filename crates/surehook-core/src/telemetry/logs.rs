//! Logging to standard error, as text or JSON. `SUREHOOK_LOG` sets the filter, such as `info` or `surehook=debug`.

use tracing_subscriber::EnvFilter;

use crate::telemetry::log_queue::StandardError;
use crate::telemetry::terminal::LogWriter;

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Starts logging with `filter`, or `info` by default. Later calls have no effect. Fails if the filter is invalid.
pub fn start(format: LogFormat, filter: Option<&str>) -> Result<(), String> {
    // At the debug level, the driver logs the parameters of every statement, including secrets.
    let directives = format!("{},tokio_postgres::query=off", filter.unwrap_or("info"));
    let filter = EnvFilter::try_new(directives).map_err(|error| error.to_string())?;
    // A full disk or a closed pipe must not stop the process.
    let lines = tracing_subscriber::fmt().with_env_filter(filter).log_internal_errors(false);
    let lines = lines.with_writer(|| LogWriter(StandardError)).with_target(false);
    let _ = match format {
        LogFormat::Text => lines.with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr())).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).try_init(),
    };
    Ok(())
}
