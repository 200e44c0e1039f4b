//! Parses connection strings in URL form and in keyword/value form.
//!
//! The driver's parser rejects most of libpq's parameters and does not report which ones were set. General URL parsers
//! reject host lists. Errors never quote a value, which may be a password.

use percent_encoding::percent_decode_str;

use super::parameters::{Parameters, SettingsError};

const FORMS: &str = "expected postgres://user:password@host:5432/name, or keyword=value pairs";

type Pairs = Vec<(String, Vec<u8>)>;

pub(super) fn parse(text: &str) -> Result<Parameters, SettingsError> {
    let text = text.trim_start();
    let mut parameters = Parameters::default();
    let pairs = match text.strip_prefix("postgres://").or_else(|| text.strip_prefix("postgresql://")) {
        Some(rest) => parse_url(rest.trim_end(), &mut parameters)?,
        None => parse_keywords(text)?,
    };
    for (name, value) in &pairs {
        parameters.set(name, value)?;
    }
    // libpq keeps only the last of repeated hosts. tokio-postgres reads them as a list, and existing URLs rely on that.
    let values = |wanted: &str| -> Vec<&[u8]> {
        pairs.iter().filter(|(name, _)| name == wanted).map(|(_, value)| value.as_slice()).collect()
    };
    if values("host").len() > 1 || values("hostaddr").len() > 1 {
        for name in ["host", "hostaddr", "port"].into_iter().filter(|name| !values(name).is_empty()) {
            parameters.set(name, &values(name).join(&b','))?;
        }
    }
    Ok(parameters)
}

fn parse_keywords(mut text: &str) -> Result<Pairs, SettingsError> {
    let mut pairs = Pairs::new();
    loop {
        let (name, rest) = text.split_once('=').ok_or_else(|| SettingsError::syntax(FORMS))?;
        let name = name.trim_end();
        if !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_') {
            return Err(SettingsError::syntax(FORMS));
        }
        let (value, rest) = take_value(rest.trim_start())?;
        pairs.push((name.to_owned(), value.into_bytes()));
        text = rest.trim_start();
        if text.is_empty() {
            return Ok(pairs);
        }
    }
}

fn take_value(text: &str) -> Result<(String, &str), SettingsError> {
    let quoted = text.strip_prefix('\'');
    let mut chars = quoted.unwrap_or(text).chars();
    let mut value = String::new();
    loop {
        match (chars.next(), quoted.is_some()) {
            (None, true) => return Err(SettingsError::syntax("a quoted value has no closing quote")),
            (None, false) | (Some('\''), true) => break,
            (Some(c), false) if c.is_ascii_whitespace() => break,
            (Some('\\'), _) => value.extend(chars.next()),
            (Some(c), _) => value.push(c),
        }
    }
    Ok((value, chars.as_str()))
}

/// Stores the parts before the query in `parameters`, and returns the query.
fn parse_url(text: &str, parameters: &mut Parameters) -> Result<Pairs, SettingsError> {
    let (credentials, rest) = text.split_once('@').filter(|(before, _)| is_credentials(before)).unwrap_or(("", text));
    let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (servers, dbname) = rest.split_once('/').unwrap_or((rest, ""));
    if servers.contains('@') {
        return Err(SettingsError::syntax("write @ as %40 in a user name or password"));
    }
    let (hosts, ports): (Vec<&str>, Vec<&str>) = servers.split(',').map(split_port).collect::<Result<_, _>>()?;
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let parts = [("user", user), ("password", password), ("host", &hosts), ("port", &ports), ("dbname", dbname)];
    for (name, value) in parts.into_iter().filter(|(_, value)| !value.is_empty()) {
        parameters.set(name, &decode(value))?;
    }
    let pair = |pair: &str| match pair.split_once('=') {
        Some((name, value)) => Ok((String::from_utf8_lossy(&decode(name)).into_owned(), decode(value))),
        None => Err(SettingsError::syntax("a URL parameter has no value")),
    };
    query.split_terminator('&').map(pair).collect()
}

/// Whether the first `@` ends credentials, and is not part of the path or query. A password may contain an unescaped slash.
fn is_credentials(before: &str) -> bool {
    before.split_once('/').is_none_or(|(authority, rest)| {
        authority.contains(':') && !rest.split_once('?').is_some_and(|(_, query)| query.contains('='))
    })
}

fn split_port(server: &str) -> Result<(&str, &str), SettingsError> {
    let Some(bracketed) = server.strip_prefix('[') else { return Ok(server.split_once(':').unwrap_or((server, ""))) };
    let parts = bracketed.split_once("]:").or_else(|| Some((bracketed.strip_suffix(']')?, "")));
    parts.ok_or_else(|| SettingsError::syntax("write an IPv6 address as [::1] or [::1]:5432"))
}

fn decode(text: &str) -> Vec<u8> {
    percent_decode_str(text).collect()
}
