//! Converts between an endpoint's settings and the values of its form.
//!
//! The form carries the values that it started with, and only edited fields are saved. Masked credentials therefore
//! survive, and so do changes that were made elsewhere in the meantime.

use std::collections::BTreeMap;

use crate::app::AppError;
use crate::app::endpoints::{EndpointSettings, EndpointView};
use crate::app::mask::HIDDEN;
use crate::web::dashboard::params::Params;

/// The URL as it was entered, with its template and a placeholder for its user and password.
pub(super) fn url(masked: &EndpointView) -> String {
    let url = match &masked.template.path {
        Some(path) => format!("{}{path}", masked.record.url.trim_end_matches('/')),
        None => masked.record.url.clone(),
    };
    if masked.options.basic_auth { url.replacen("://", &format!("://{HIDDEN}@"), 1) } else { url }
}

pub(super) fn of_endpoint(masked: &EndpointView) -> Params {
    let EndpointView { record, filter, template, options, .. } = masked;
    let checkbox = |is_checked: bool| if is_checked { "on".to_owned() } else { String::new() };
    let headers: Vec<_> = record.headers.iter().map(|(name, value)| format!("{name}: {value}")).collect();
    let mut values = Params::default();
    for (name, value) in [
        ("url", url(masked)),
        ("repository", masked.scope()),
        ("allow_private", checkbox(record.allow_private)),
        ("branches", filter.branches.join("\n")),
        ("tags", filter.tags.join("\n")),
        ("refs", filter.refs.join("\n")),
        ("paths", filter.paths.join("\n")),
        ("skip_ci", checkbox(filter.skip_ci)),
        ("event_types", record.event_types.as_deref().unwrap_or_default().join("\n")),
        ("headers", headers.join("\n")),
        ("body_template", template.body.clone().unwrap_or_default()),
        ("content_type", template.content_type.clone().unwrap_or_default()),
        ("max_attempts", record.max_attempts.to_string()),
        ("timeout_ms", if options.adaptive_timeout { String::new() } else { record.timeout_ms.to_string() }),
        ("on_dead", record.on_dead.clone()),
        ("conflict", record.conflict.clone()),
        ("unordered", checkbox(!record.ordered)),
    ] {
        values.set(name, value);
    }
    values
}

/// The settings that differ from the form's `original` values.
pub(super) fn changes(form: &Params) -> Result<EndpointSettings, AppError> {
    let original = Params::decode(form.text("original").as_bytes());
    let is_edited = |name: &str| form.text(name) != original.text(name);
    let text = |name| is_edited(name).then(|| form.text(name).to_owned());
    let lines = |name| is_edited(name).then(|| form.lines(name));
    let checkbox = |name| is_edited(name).then(|| form.has(name));
    let number = |name| is_edited(name).then(|| form.parse(name)).transpose();
    let adaptive_timeout = is_edited("timeout_ms") && !form.has("timeout_ms");
    Ok(EndpointSettings {
        url: text("url"),
        replace_url: is_edited("url"),
        repository: text("repository"),
        secret: text("secret"),
        allow_private: checkbox("allow_private"),
        branches: lines("branches"),
        tags: lines("tags"),
        refs: lines("refs"),
        paths: lines("paths"),
        skip_ci: checkbox("skip_ci"),
        event_types: lines("event_types"),
        headers: lines("headers").map(|lines| headers(&lines)).transpose()?,
        body_template: text("body_template"),
        content_type: text("content_type"),
        ca_certificates: text("ca_certificates"),
        max_attempts: number("max_attempts")?,
        timeout_ms: if adaptive_timeout { None } else { number("timeout_ms")? },
        adaptive_timeout,
        on_dead: text("on_dead"),
        conflict: text("conflict"),
        ordered: checkbox("unordered").map(|is_unordered| !is_unordered),
        ..EndpointSettings::default()
    })
}

fn headers(lines: &[String]) -> Result<BTreeMap<String, String>, AppError> {
    let mut headers = BTreeMap::new();
    for line in lines {
        let (name, value) =
            line.split_once(':').ok_or_else(|| AppError::invalid("Write each header as Name: value."))?;
        if headers.insert(name.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(AppError::invalid(format!("The header {name} is listed twice.")));
        }
    }
    Ok(headers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deleting_the_credentials_replaces_the_url() {
        let mut form = Params::default();
        form.set("url", "https://***@ci.test/hook");
        let original = form.encode();
        form.set("original", original);
        assert_eq!(changes(&form).unwrap().url, None);
        form.set("url", "https://ci.test/hook");
        assert!(changes(&form).unwrap().replace_url);
    }
}
