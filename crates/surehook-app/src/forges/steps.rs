//! The steps that complete a new connection, in the words of its forge. Pure.

use surehook_core::model::forges::ForgeKind;
use surehook_forge::Profile;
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

/// Names the scopes that a token needs on each kind of forge.
pub fn token_scopes() -> String {
    let scopes = ForgeKind::ALL.map(Profile::of).map(|profile| format!("{}: {}.", profile.label, profile.token_scopes));
    scopes.join(" ")
}

impl HookSetup<'_> {
    /// Whether the URL works only on this machine.
    pub fn is_local(&self) -> bool {
        self.host().as_ref().is_some_and(is_local)
    }

    /// The step that lets the forge send to a private address, if it needs one. A line that is to be copied starts with
    /// two spaces.
    pub fn private_host_step(&self) -> Option<String> {
        let step = Profile::of(self.kind).hooks.private_host_step?;
        let host = self.host()?;
        let name = host.to_string();
        Some(step(if is_local(&host) { None } else { Some(name.as_str()) }))
    }

    /// Says where to enter the URL and the secret for the organization `org`.
    pub fn instruction(&self, org: &str) -> String {
        if self.is_for_app {
            "Activate the webhook in the app's settings, and subscribe to its events under \"Permissions & events\"."
                .into()
        } else {
            format!("Add a webhook in the settings of {}.", (Profile::of(self.kind).hooks.place)(org))
        }
    }

    /// The values to enter besides the URL and the secret, each as `LABEL: VALUE`.
    pub fn other_fields(&self) -> &'static [&'static str] {
        if self.is_for_app {
            &[
                "Events: Push, Create, Delete, Pull request and Repository; for build deadlines, also Status and Check run",
            ]
        } else {
            Profile::of(self.kind).hooks.form_fields
        }
    }

    fn host(&self) -> Option<Host> {
        Some(Url::parse(self.url).ok()?.host()?.to_owned())
    }
}

/// Numbered steps that add the webhook to the organization `org`, for the command line.
pub fn for_webhook(org: &str, hook: &HookSetup<'_>) -> String {
    let mut steps = Vec::new();
    if hook.is_local() {
        steps.push(
            "The URL below works only on this machine. If the forge runs elsewhere, set public_url in surehook's\n\
             configuration, or pass --public-url, restart surehook, and take the new URL from: surehook forge show NAME"
                .to_owned(),
        );
    }
    steps.extend(hook.private_host_step());
    let HookSetup { url, secret, .. } = hook;
    let fields = hook.other_fields().join("\n  ");
    steps.push(format!("{}\n  URL:    {url}\n  Secret: {secret}\n  {fields}", hook.instruction(org)));
    let numbered = steps.iter().zip(1..).map(|(step, number)| format!("{number}. {}", step.replace('\n', "\n   ")));
    Vec::from_iter(numbered).join("\n\n")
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
            let steps = for_webhook("acme", &HookSetup { kind, url: &url, secret: "s3cret", is_for_app: false });
            assert_eq!(Vec::from_iter(optional.into_iter().filter(|text| steps.contains(text))), expected, "{steps}");
            assert!(steps.contains(&url) && steps.contains("Secret: s3cret"), "{steps}");
        }
    }
}
