//! The flags of `endpoint add` and `endpoint set` that adapt delivery to a receiver, and their rows in `endpoint show`.

use std::path::{Path, PathBuf};

use clap::Args;
use surehook_outbox::store::options::CA_BYTES_MAX;
use tokio::io::AsyncReadExt as _;

use crate::app::endpoints::{EndpointSettings, OptionsView};
use crate::cli::CliError;
use crate::cli::output::cell;

#[derive(Debug, Default, Args)]
pub(in crate::cli) struct DeliveryOptionArgs {
    /// Allow only these private addresses, such as 10.1.0.0/16, instead of --allow-private. Replaces the list; none clears it
    #[arg(long, value_name = "CIDR", value_delimiter = ',')]
    allow_range: Option<Vec<String>>,
    /// Also trust the certificates in this PEM file. Its contents are stored, not its path
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Remove the certificates stored with --ca-file
    #[arg(long, conflicts_with = "ca_file")]
    no_ca_file: bool,
    /// Statuses that count as delivered besides 2xx, such as 301,404 or 300-399 or 3xx. Replaces the list; none clears it
    #[arg(long, value_name = "STATUS", value_delimiter = ',', value_parser = parse_statuses)]
    accept_status: Vec<Statuses>,
    /// Text before the digest in X-Signature: sha256= (as Flux expects) or none
    #[arg(long, value_name = "PREFIX", num_args = 0..=1, default_missing_value = "sha256=")]
    signature_prefix: Option<String>,
    /// Undo --timeout: start at 10s and double it, up to 60s, when the receiver is slow
    #[arg(long, conflicts_with = "timeout")]
    adaptive_timeout: bool,
}

impl DeliveryOptionArgs {
    /// Adds these options to `settings`. Reads the CA file.
    pub(in crate::cli) async fn apply(self, settings: &mut EndpointSettings) -> Result<(), CliError> {
        if let Some(path) = &self.ca_file {
            settings.ca_certificates = Some(read_ca_file(path).await?);
        }
        settings.allowed_ranges = self.allow_range.map(|ranges| if ranges == ["none"] { Vec::new() } else { ranges });
        settings.clear_ca_certificates = self.no_ca_file;
        let statuses = self.accept_status.iter().flat_map(|statuses| statuses.0.clone());
        settings.accept_statuses = (!self.accept_status.is_empty()).then(|| statuses.collect());
        settings.signature_prefix = self.signature_prefix;
        settings.adaptive_timeout = self.adaptive_timeout;
        Ok(())
    }
}

/// One row for each option. The value is empty if the option is not in use.
pub(super) fn rows(options: &OptionsView) -> Vec<(&'static str, String)> {
    let statuses: Vec<String> = options.accept_statuses.iter().map(u16::to_string).collect();
    let timeout = format!("currently {} s, at most 60 s", f64::from(options.current_timeout_ms) / 1000.0);
    vec![
        ("adaptive timeout", if options.adaptive_timeout { timeout } else { String::new() }),
        ("allowed ranges", options.allowed_ranges.join(", ")),
        ("accepted statuses", statuses.join(", ")),
        ("signature prefix", options.signature_prefix.clone().unwrap_or_default()),
        ("trusted certificates", cell(&options.ca_subjects.join("; "), 200)),
        ("authentication", if options.basic_auth { "Basic, from the URL".into() } else { String::new() }),
    ]
}

#[derive(Clone, Debug)]
struct Statuses(Vec<u16>);

fn parse_statuses(text: &str) -> Result<Statuses, String> {
    let text = text.trim().to_ascii_lowercase();
    if text == "none" {
        return Ok(Statuses(Vec::new()));
    }
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    match (first.replace("xx", "00").parse(), last.replace("xx", "99").parse()) {
        (Ok(first @ 200..=599), Ok(last @ 200..=599)) if first <= last => Ok(Statuses((first..=last).collect())),
        _ => Err("expected a status from 200 to 599, a range such as 300-399 or 3xx, or none".into()),
    }
}

async fn read_ca_file(path: &Path) -> Result<String, CliError> {
    let mut bytes = Vec::new();
    // One byte over the limit, so that an oversized file is rejected rather than truncated.
    let read = async { tokio::fs::File::open(path).await?.take(CA_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).await };
    read.await.map_err(|error| {
        CliError::new(format!("Cannot read {}: {error}.", path.display()), "Give --ca-file a PEM certificate file.")
    })?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}
