//! Reads a GitHub App's installation and webhook, and compares them with what its connection needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use surehook_core::model::forges::ForgeError;

use crate::Client;

/// Without `repository`, each deleted repository needs a confirmation.
const BASIC_EVENTS: [&str; 2] = ["push", "repository"];
/// GitHub sends them without a subscription to an app that can write checks.
const CHECK_EVENTS: [&str; 2] = ["check_run", "check_suite"];
const ORGANIZATION_HOOKS: &str = "organization_hooks";
const HOOK_ADVICE: &str =
    "activate it with the connection's hook URL and secret, in place of any webhook of the organization";

/// An app's settings in the forge. They are stored as JSON, so a new field needs a default.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AppSetup {
    app_id: i64,
    has_all_repositories: bool,
    /// `read` or `write`, by name. Like the events, they change only when an owner accepts the change.
    permissions: BTreeMap<String, String>,
    events: BTreeSet<String>,
    hook: AppHook,
}

/// What a connection and the endpoints of its repositories need from its app.
#[derive(Clone, Debug, Default)]
pub struct AppNeeds {
    /// The events that the endpoints select by name.
    pub events: Vec<String>,
    /// Whether one of them has a build deadline.
    pub expects_builds: bool,
    /// The webhooks that the connection has received.
    pub received: ReceivedHooks,
}

impl AppNeeds {
    /// The selected events other than those about refs, which polls find.
    fn relayed_events(&self) -> impl Iterator<Item = &str> {
        self.events.iter().map(String::as_str).filter(|event| !crate::dialect::hooks::REF_EVENTS.contains(event))
    }
}

/// Where a connection's webhooks have come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReceivedHooks {
    /// None has arrived.
    #[default]
    Never,
    /// From the organization or the app, so their recovery is expected to work.
    Recoverable,
    /// Only from single repositories, or only before the secret was replaced.
    Other,
}

/// Which webhook has the connection's hook URL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum AppHook {
    Own,
    Organization,
    /// None that the app can see, and its own has another URL.
    OtherUrl,
    /// None that the app can see, and its own is inactive.
    Inactive,
    /// The request failed. The recovery of webhooks reports that.
    Unknown,
}

impl Client {
    /// Reads the app's settings. `marker` is a part of the connection's hook URL.
    ///
    /// `None` for a token, and if this process has read them within `age_max`.
    pub async fn app_setup(&self, marker: &str, age_max: Duration) -> Result<Option<AppSetup>, ForgeError> {
        let Some(app_id) = self.api.credential.app_id() else { return Ok(None) };
        let Some(installation) = self.api.review_installation(age_max).await? else { return Ok(None) };
        let mut setup = AppSetup::parse(app_id, &installation);
        let can_read_hooks = setup.permissions.contains_key(ORGANIZATION_HOOKS);
        setup.hook = self.app_hook(marker, can_read_hooks).await.unwrap_or(AppHook::Unknown);
        Ok(Some(setup))
    }

    async fn app_hook(&self, marker: &str, can_read_hooks: bool) -> Result<AppHook, ForgeError> {
        let own = match self.app_hook_url().await? {
            Some(url) if url.contains(marker) => return Ok(AppHook::Own),
            Some(_) => AppHook::OtherUrl,
            None => AppHook::Inactive,
        };
        if can_read_hooks && self.organization_hook(marker).await?.is_some_and(|hook| hook.is_active) {
            return Ok(AppHook::Organization);
        }
        Ok(own)
    }
}

impl AppSetup {
    /// Each difference from what the connection needs, with its effect and its remedy.
    pub fn problems(&self, needs: &AppNeeds) -> Vec<String> {
        let mut problems = Vec::new();
        if !self.has_all_repositories {
            problems.push(
                "the app is installed only on selected repositories, so a new repository sends nothing; install it \
                 on all, and give the connection an exclusion for each that it should not follow"
                    .to_owned(),
            );
        }
        for permission in self.missing_permissions(needs) {
            problems.push(format!("the app lacks {permission}; add it to the app, and accept it in the installation"));
        }
        problems.extend(self.hook_problem(needs));
        problems
    }

    /// The one of the [problems](Self::problems) because of which events that an endpoint selects never arrive.
    pub fn lost_events(&self, needs: &AppNeeds) -> Option<String> {
        // Comparisons find pull requests without a webhook.
        let mut events = needs.relayed_events().filter(|event| *event != "pull_request");
        let is_lost = match self.hook {
            AppHook::Own => events.any(|event| !self.receives(event)),
            AppHook::OtherUrl | AppHook::Inactive => needs.received == ReceivedHooks::Never && events.next().is_some(),
            AppHook::Organization | AppHook::Unknown => false,
        };
        self.hook_problem(needs).filter(|_| is_lost)
    }

    fn parse(app_id: i64, installation: &Value) -> Self {
        Self {
            app_id,
            has_all_repositories: installation["repository_selection"] != "selected",
            permissions: BTreeMap::deserialize(&installation["permissions"]).unwrap_or_default(),
            events: BTreeSet::deserialize(&installation["events"]).unwrap_or_default(),
            hook: AppHook::Unknown,
        }
    }

    /// Contents is not among them, because the listing fails without it.
    fn missing_permissions(&self, needs: &AppNeeds) -> Vec<&'static str> {
        let lacks = |name: &str| !self.permissions.contains_key(name);
        let mut missing = Vec::new();
        if needs.events.iter().any(|event| event == "pull_request") && lacks("pull_requests") {
            missing.push("read access to Pull requests, which an endpoint selects");
        }
        if needs.expects_builds && lacks("statuses") {
            missing.push("read access to Commit statuses, which build deadlines need");
        }
        if needs.expects_builds && lacks("checks") {
            missing.push("read access to Checks, which build deadlines need");
        }
        if self.hook == AppHook::Organization && !self.can_write(ORGANIZATION_HOOKS) {
            missing.push("write access to the organization's Webhooks, which the recovery of missed events needs");
        }
        missing
    }

    fn hook_problem(&self, needs: &AppNeeds) -> Option<String> {
        let state = match self.hook {
            AppHook::Own => return self.subscription_problem(needs),
            AppHook::Organization | AppHook::Unknown => return None,
            AppHook::OtherUrl => "has another URL",
            AppHook::Inactive => "is inactive",
        };
        let relays_events = needs.relayed_events().next().is_some();
        let effect = match needs.received {
            ReceivedHooks::Recoverable => "missed events cannot be recovered",
            ReceivedHooks::Never if relays_events => "the events that endpoints select do not arrive",
            ReceivedHooks::Never if self.hook == AppHook::OtherUrl => "pushes wait for a poll",
            // A connection may rely on polls, or on the webhooks of its repositories.
            ReceivedHooks::Never | ReceivedHooks::Other => return None,
        };
        Some(format!("the app's webhook {state}, so {effect}; {HOOK_ADVICE}"))
    }

    fn subscription_problem(&self, needs: &AppNeeds) -> Option<String> {
        let mut missing = BTreeSet::from(BASIC_EVENTS);
        missing.extend(needs.events.iter().map(String::as_str));
        missing.retain(|event| !self.receives(event));
        if missing.is_empty() {
            return None;
        }
        Some(format!(
            "the app's webhook does not send these events: {}; subscribe to them under \"Permissions & events\", \
             which lists an event once the app has its permission",
            Vec::from_iter(missing).join(", ")
        ))
    }

    fn receives(&self, event: &str) -> bool {
        self.events.contains(event) || (CHECK_EVENTS.contains(&event) && self.can_write("checks"))
    }

    fn can_write(&self, permission: &str) -> bool {
        self.permissions.get(permission).is_some_and(|level| level == "write")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::AppHook::{Inactive, Organization, OtherUrl, Own, Unknown};
    use super::ReceivedHooks::{Never, Other, Recoverable};
    use super::*;

    #[test]
    fn a_webhook_is_a_problem_only_if_the_connection_needs_more() {
        let permissions = json!({ "checks": "write", "organization_hooks": "read", "pull_requests": "read" });
        let installation = json!({ "permissions": permissions, "events": ["push", "repository"] });
        for (hook, received, event, expected) in [
            (Inactive, Never, "create", None),
            (Inactive, Never, "release", Some("is inactive, so the events")),
            (Inactive, Never, "pull_request", Some("is inactive, so the events")),
            (Inactive, Other, "release", None),
            (Inactive, Recoverable, "push", Some("cannot be recovered")),
            (OtherUrl, Never, "push", Some("has another URL")),
            (Unknown, Recoverable, "release", None),
            (Organization, Recoverable, "release", Some("write access to the organization's Webhooks")),
            (Own, Recoverable, "check_run", None),
            (Own, Recoverable, "create", Some("these events: create;")),
            (Own, Recoverable, "release", Some("these events: release;")),
        ] {
            let setup = AppSetup { hook, ..AppSetup::parse(1, &installation) };
            let needs = AppNeeds { events: vec![event.to_owned()], expects_builds: false, received };
            let is_lost = matches!((hook, received, event), (Inactive, Never, "release") | (Own, _, "release"));
            assert_eq!(setup.lost_events(&needs).is_some(), is_lost, "{hook:?}, {needs:?}");
            match (setup.problems(&needs).as_slice(), expected) {
                ([], None) => {}
                ([problem], Some(words)) if problem.contains(words) => {}
                (problems, _) => panic!("{hook:?}, {needs:?}: {problems:?}"),
            }
        }
    }
}
