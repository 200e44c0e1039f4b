//! The steps that complete a new connection, in the words of its forge. Pure.

use surehook_core::model::forge::ForgeKind;
use surehook_forge::{HookProfile, Profile};
use url::{Host, Url};

/// A connection's webhook.
pub struct HookSetup<'a> {
    pub kind: ForgeKind,
    pub url: &'a str,
    pub secret: &'a str,
    /// Whether the connection uses a GitHub App, which has a webhook of its own.
    pub is_for_app: bool,
}

/// Whether a connection to this kind of forge can use an app instead of a token.
pub fn accepts_app(kind: ForgeKind) -> bool {
    Profile::of(kind).has_apps
}

/// The name and the label of each kind of forge, those with a hosted service first.
pub fn kinds() -> Vec<(&'static str, &'static str)> {
    let mut kinds = ForgeKind::ALL;
    kinds.sort_by_key(|kind| Profile::of(*kind).default_url.is_none());
    Vec::from(kinds.map(|kind| (kind.as_str(), Profile::of(kind).label)))
}

/// Numbered steps that add the webhook to the organization `org`.
pub fn for_webhook(org: &str, hook: &HookSetup<'_>) -> String {
    let steps = webhook_steps(org, hook);
    let numbered = steps.iter().zip(1..).map(|(step, number)| format!("{number}. {}", step.replace('\n', "\n   ")));
    Vec::from_iter(numbered).join("\n\n")
}

/// The steps that add the webhook and connect the CI. A line that is to be copied starts with two spaces.
pub fn list(org: &str, hook: &HookSetup<'_>) -> Vec<String> {
    let mut steps = webhook_steps(org, hook);
    if let Some(with_secret) = steps.last_mut() {
        with_secret.push_str("\nThe secret is not shown again.");
    }
    steps.push(format!(
        "Send the pushes to your CI, unless an endpoint does already:\n  \
         surehook endpoint add ci --repo '{org}/*' --format {kind} --url URL\n\
         For pull requests, add a second endpoint, so that each can expect its own build status:\n  \
         surehook endpoint add ci-pull-requests --repo '{org}/*' --format {kind} --event-type pull_request --url URL",
        kind = hook.kind
    ));
    steps.push(
        "Turn off the CI's own webhook in the forge, or every push is built twice. If the CI registers it by itself, as\n\
         Jenkins does with \"Manage hooks\", turn that off too."
            .to_owned(),
    );
    steps
}

fn webhook_steps(org: &str, hook: &HookSetup<'_>) -> Vec<String> {
    let host = Url::parse(hook.url).ok().and_then(|url| url.host().map(|host| host.to_owned()));
    let mut steps = Vec::new();
    if host.as_ref().is_some_and(is_local) {
        steps.push(
            "The URL below works only on this machine. If the forge runs elsewhere, set public_url in surehook's\n\
             configuration, or pass --public-url, restart surehook, and take the new URL from: surehook forge show NAME"
                .to_owned(),
        );
    }
    if let (Some(step), Some(host)) = (Profile::of(hook.kind).hooks.private_host_step, &host) {
        let name = host.to_string();
        steps.push(step(if is_local(host) { None } else { Some(name.as_str()) }));
    }
    steps.push(webhook(org, hook));
    steps
}

fn webhook(org: &str, hook: &HookSetup<'_>) -> String {
    let HookSetup { kind, url, secret, is_for_app } = hook;
    if *is_for_app {
        return format!(
            "Activate the webhook in the app's settings, and subscribe to its events under \"Permissions & events\".\n  \
             URL:    {url}\n  Secret: {secret}\n  \
             Events: Push, Pull request, Repository, Status and Check run"
        );
    }
    let HookProfile { place, form_fields, .. } = &Profile::of(*kind).hooks;
    let (place, fields) = (place(org), form_fields.join("\n  "));
    format!("Add a webhook in the settings of {place}.\n  URL:    {url}\n  Secret: {secret}\n  {fields}")
}

fn is_local(host: &Host) -> bool {
    match host {
        Host::Domain(name) => name == "localhost" || name.ends_with(".localhost"),
        Host::Ipv4(address) => address.is_loopback() || address.is_unspecified(),
        Host::Ipv6(address) => address.is_loopback() || address.is_unspecified(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_that_apply_are_listed() {
        use ForgeKind::{Gitea, Github, Gitlab};
        let optional = ["public_url", "external, loopback", "external, hooks.lan", "application/json", "GitLab Free"];
        for (kind, host, expected) in [
            (Github, "hooks.lan", &["application/json"][..]),
            (Github, "localhost:8080", &["public_url", "application/json"]),
            (Gitea, "hooks.lan:8080", &["external, hooks.lan", "application/json"]),
            (Gitea, "[::1]", &["public_url", "external, loopback", "application/json"]),
            (Gitlab, "0.0.0.0", &["public_url", "GitLab Free"]),
        ] {
            let url = format!("http://{host}/-/hooks/1");
            let steps = list("acme", &HookSetup { kind, url: &url, secret: "s3cret", is_for_app: false }).join("\n");
            assert_eq!(Vec::from_iter(optional.into_iter().filter(|text| steps.contains(text))), expected, "{steps}");
            assert_eq!(steps.matches(&format!("--repo 'acme/*' --format {kind} ")).count(), 2, "{steps}");
            assert!(!steps.contains("--event-type push"), "only one endpoint may receive the pushes: {steps}");
            assert!(steps.contains(&url) && steps.contains("Secret: s3cret"), "{steps}");
        }
    }
}
