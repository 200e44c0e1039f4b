//! The options with which `surehook receive` reports its builds.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use http::HeaderValue;
use secrecy::ExposeSecret as _;
use surehook_receiver::reports::{CONTEXT, ReportSettings};
use url::{Host, Url};

use crate::cli::arguments::values::read_secret_file;
use crate::cli::output::CliError;

#[derive(Clone, Debug, Args)]
pub(super) struct ReportArgs {
    /// Report builds as commit statuses to this GitHub-compatible API, such as https://git.example.com/api/v3
    #[arg(long, value_name = "URL", value_parser = parse_base_url, requires = "status_token_file")]
    #[arg(help_heading = "Commit statuses")]
    status_url: Option<Url>,
    /// File with the token for --status-url, from `surehook token create --status REPO`
    #[arg(long, value_name = "FILE", requires = "status_url", help_heading = "Commit statuses")]
    status_token_file: Option<PathBuf>,
    /// Name under which builds are reported
    #[arg(long, value_name = "CONTEXT", default_value = CONTEXT, requires = "status_url")]
    #[arg(help_heading = "Commit statuses")]
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    status_context: String,
    /// This receiver's address in links to build logs. Whoever can read a status can then read its log [default: the
    /// listen address, if --status-url is a surehook server on this machine]
    #[arg(long, value_name = "URL", value_parser = parse_base_url, requires = "status_url")]
    #[arg(help_heading = "Commit statuses")]
    log_url: Option<Url>,
    /// Neither link nor serve build logs
    #[arg(long, requires = "status_url", conflicts_with = "log_url", help_heading = "Commit statuses")]
    no_log_links: bool,
}

impl ReportArgs {
    /// `None` if builds are not reported.
    pub(super) async fn read(self, listen: SocketAddr) -> Result<Option<ReportSettings>, CliError> {
        let (Some(api_url), Some(token_file)) = (self.status_url, self.status_token_file) else { return Ok(None) };
        let token = read_secret_file(token_file).await?;
        let token = token.expose_secret().trim();
        let authorization =
            HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| !token.is_empty() && !token.contains(' '));
        let authorization = authorization.ok_or_else(|| {
            CliError::new("The --status-token-file does not contain a token.", "Use a file that contains nothing else.")
        })?;
        let public_url = match self.log_url {
            None if !self.no_log_links => Some(default_log_url(&api_url, listen)?),
            given => given,
        };
        Ok(Some(ReportSettings { api_url, authorization, context: self.status_context, public_url }))
    }
}

/// A link contains the key to its log. surehook shows a status only to a token, but a forge may show it to anybody.
fn default_log_url(api_url: &Url, listen: SocketAddr) -> Result<Url, CliError> {
    if !is_local_surehook(api_url) {
        return Err(CliError::new(
            format!("The statuses at {api_url} may be public, and whoever can read one could read its build's log."),
            "Pass --no-log-links. If those readers may see the logs, pass this receiver's URL with --log-url instead.",
        ));
    }
    Url::parse(&format!("http://{listen}/")).ok().filter(|_| !listen.ip().is_unspecified()).ok_or_else(|| {
        CliError::new(
            format!("Links to build logs cannot use the address {listen}."),
            "Pass the URL at which browsers reach this receiver with --log-url, or pass --no-log-links.",
        )
    })
}

/// The only forge with this path is GitHub Enterprise Server, which has a machine to itself.
fn is_local_surehook(api_url: &Url) -> bool {
    let is_local = match api_url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    is_local && api_url.path().trim_end_matches('/').ends_with("/api/v3")
}

fn parse_base_url(text: &str) -> Result<Url, &'static str> {
    let is_base = |url: &Url| {
        let has_extras = url.authority().contains('@') || url.query().is_some() || url.fragment().is_some();
        matches!(url.scheme(), "http" | "https") && !has_extras
    };
    Url::parse(text).ok().filter(is_base).ok_or("expected an http:// or https:// URL without credentials or a query")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_linked_by_default_only_from_the_statuses_of_a_local_surehook() {
        for (status_url, expected) in [
            ("http://127.0.0.1:8080/api/v3", Some("http://127.0.0.1:9000/")),
            ("http://localhost:8080/api/v3/", Some("http://127.0.0.1:9000/")),
            ("http://[::1]/surehook/api/v3", Some("http://127.0.0.1:9000/")),
            ("http://127.0.0.1:3000/api/v1", None),
            ("https://git.example.com/api/v3", None),
        ] {
            let log_url = default_log_url(&status_url.parse().unwrap(), ([127, 0, 0, 1], 9000).into()).ok();
            assert_eq!(log_url.as_ref().map(Url::as_str), expected, "{status_url}");
        }
    }
}
