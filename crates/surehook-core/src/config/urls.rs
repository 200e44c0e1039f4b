//! Validates the URLs that payloads publish. Valid input is kept as typed, because receivers compare it as text.

use std::net::SocketAddr;

use gix::url::Scheme;

const URL_BYTES_MAX: usize = 2048;

/// The base URL of a server that listens on `address` and has no `public_url` setting.
pub fn default_public_url(scheme: &str, address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        format!("{scheme}://{}:{}", super::node_name(), address.port())
    } else {
        format!("{scheme}://{address}")
    }
}

/// Parses a base URL, to which `/NAME.git` can be appended.
pub fn public_url(text: &str) -> Result<String, String> {
    if text.contains(['?', '#']) {
        return Err("a base URL cannot have a query or fragment".into());
    }
    web_url(text)
}

/// Parses the URL of a repository's web page.
pub fn web_url(text: &str) -> Result<String, String> {
    parse(text, &[Scheme::Http, Scheme::Https], "expected a URL that begins with http:// or https://")
}

/// Parses a location that git can clone from.
pub fn clone_url(text: &str) -> Result<String, String> {
    let schemes = [Scheme::Http, Scheme::Https, Scheme::Ssh, Scheme::Git, Scheme::File];
    parse(text, &schemes, "expected a Git URL such as https://git.example.com/team/app.git")
}

/// Parses `ssh://host/path` or `user@host:path`.
pub fn ssh_url(text: &str) -> Result<String, String> {
    parse(text, &[Scheme::Ssh], "expected ssh://HOST/PATH or USER@HOST:PATH")
}

/// Empty input is valid and selects the default.
fn parse(text: &str, schemes: &[Scheme], expected: &str) -> Result<String, String> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(String::new());
    }
    if text.len() > URL_BYTES_MAX || text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(format!("a URL has at most {URL_BYTES_MAX} bytes and no spaces or control characters"));
    }
    let text = text.trim_end_matches('/');
    let url = gix::Url::try_from(text).map_err(|_| expected)?;
    let is_absolute = match url.scheme {
        Scheme::File => url.path.starts_with(b"/"),
        _ => url.host().is_some_and(|host| !host.is_empty()),
    };
    if !is_absolute || !schemes.contains(&url.scheme) {
        return Err(expected.into());
    }
    if url.password().is_some() || (url.user().is_some() && url.scheme != Scheme::Ssh) {
        return Err("remove the credentials: this URL is sent to every receiver".into());
    }
    Ok(text.to_owned())
}
