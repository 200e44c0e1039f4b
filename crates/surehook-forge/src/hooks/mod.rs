//! Reads a forge's webhooks into types that are the same for every kind of forge. Pure.

mod builds;
mod claims;
mod heading;
mod push;

use std::borrow::Cow;

use http::HeaderMap;
use percent_encoding::percent_decode;
use serde_json::Value;
use surehook_core::model::forges::comparison::{PullAction, PullState};
use surehook_core::model::forges::reports::ReportKind;
use surehook_core::model::forges::{ForgeKind, RepositoryFacts};

pub use self::builds::{build_change, built_commit};
pub use self::claims::{BodyClaims, RepositoryAddresses};
pub use self::heading::PullRequestHeading;
pub use self::push::{PushHook, PushedBranch, Pusher};
use crate::dialect::Dialect;
use crate::dialect::hooks::SubjectFields;
pub use crate::dialect::hooks::{Change, REF_EVENTS, SiteHeaders, Subject};
use crate::dialect::pulls::state_of;
use crate::{kinds, parse_outline};

/// The start of a form-encoded body. The rest is its JSON.
pub const FORM_PREFIX: &[u8] = b"payload=";

/// What a request says about its event.
pub struct ReceivedHook<'a> {
    /// As [`event_name`] spells it.
    pub name: String,
    /// A finer type of the event, if the forge sends one.
    pub subtype: Option<&'a str>,
    /// It is the same in a redelivery.
    pub delivery_id: Option<&'a str>,
    /// Different webhooks can share it, so it only separates equal bodies.
    pub event_id: Option<&'a str>,
    /// Whether the webhook is configured for the whole organization. `None` if the forge does not say.
    pub is_from_organization: Option<bool>,
    /// Where the webhook is configured, if one at another level can send the same event under another id.
    pub level: Option<&'static str>,
    /// Whether the webhook belongs to an app.
    pub is_from_app: bool,
    /// `None` if this webhook does not show whether the forge has any.
    pub site_headers: Option<SiteHeaders>,
    /// `None` for an event of the organization.
    pub subject: Option<Subject>,
    /// Whether such an event can change the list of repositories.
    pub can_change_listing: bool,
    /// The ref update that it reports.
    pub push: Option<PushHook>,
    /// The change of a pull request that it reports.
    pub pull: Option<PullHook>,
    /// The body, as [`parse_outline`] returns it. Null for an event whose fields are not read.
    pub outline: Value,
}

/// Why a request is not a webhook of this kind of forge.
#[derive(Debug)]
pub enum HookError {
    /// No header names its event.
    NoEventHeader,
    /// Its body is neither the forge's JSON nor a form with that.
    InvalidBody(serde_json::Error),
}

/// A change of a pull request on which a CI acts.
#[derive(Debug, PartialEq, Eq)]
pub struct PullHook {
    /// The number of the pull request in its repository.
    pub number: i64,
    /// The change that it reports.
    pub action: PullAction,
    /// The state after that change.
    pub state: PullState,
}

impl<'a> ReceivedHook<'a> {
    /// Reads a request whose signature has been verified.
    pub fn read(kind: ForgeKind, headers: &'a HeaderMap, body: &[u8]) -> Result<Self, HookError> {
        let dialect = kinds::dialect_of(kind);
        let profile = &dialect.profile().hooks;
        let name = event_name(kind, first_header(headers, profile.event_headers).ok_or(HookError::NoEventHeader)?);
        let name = dialect.name_in_body(&name, body).map_or(name, str::to_owned);
        let subject = Subject::read(kind, &name, body).map_err(HookError::InvalidBody)?;
        let is_ref_update = REF_EVENTS.contains(&name.as_str());
        let is_pull_request = name == profile.pull_request_event;
        let is_read = is_ref_update || is_pull_request || dialect.built_commit_pointer(&name).is_some();
        let outline = if is_read { parse_outline(&json_of(body)) } else { Value::Null };
        Ok(Self {
            subtype: first_header(headers, profile.subtype_headers),
            delivery_id: first_header(headers, profile.delivery_id_headers),
            event_id: first_header(headers, profile.event_id_headers),
            is_from_organization: dialect.is_from_organization(headers),
            level: dialect.level(headers),
            is_from_app: dialect.is_from_app(headers),
            site_headers: subject.as_ref().and_then(|subject| dialect.site_headers(headers, subject)),
            can_change_listing: profile.listing_events.contains(&name.as_str()),
            push: is_ref_update.then(|| PushHook::read(dialect, &name, &outline)),
            pull: if is_pull_request { PullHook::read(dialect, &outline) } else { None },
            name,
            subject,
            outline,
        })
    }

    /// Whether a fetch finds what it reports.
    pub fn is_ref_update(&self) -> bool {
        self.push.is_some()
    }

    /// The kind of a ref update's webhook.
    pub fn report_kind(&self) -> ReportKind {
        self.name.parse().unwrap_or(ReportKind::Push)
    }

    /// What the body of a ref update names. `None` if it cannot be passed on, like that of a system hook.
    pub fn claims(&self, body: &[u8]) -> Option<BodyClaims> {
        if self.name == "system" { None } else { BodyClaims::read(body) }
    }

    /// What the webhook of a ref update says about its repository.
    pub fn repository_facts(&self) -> RepositoryFacts {
        push::repository_facts(&self.outline)
    }
}

impl PullHook {
    /// `None` for other actions, such as a label. Those show the head too, but no CI builds it because of them.
    pub(crate) fn read(dialect: &dyn Dialect, body: &Value) -> Option<Self> {
        let fields = dialect.fields_in(body);
        let action = match dialect.action(body) {
            Some(action) => action,
            None => match (dialect.was_draft(body)?, dialect.is_draft(fields)) {
                (false, true) => PullAction::ConvertedToDraft,
                (true, false) => PullAction::ReadyForReview,
                _ => return None,
            },
        };
        let state = state_of(dialect, fields)?;
        let state = PullState { is_open: state.is_open && action != PullAction::Closed, ..state };
        Some(Self { number: dialect.number(fields)?, action, state })
    }
}

/// The name of an event, from its header or an option: `Merge Request Hook` is `merge_request`.
pub fn event_name(kind: ForgeKind, text: &str) -> String {
    kinds::dialect_of(kind).canonical_name(text.trim().to_ascii_lowercase().replace(['-', ' '], "_"))
}

/// The subtype of the event for this change of a pull request, if it differs from the event's name.
pub fn pull_subtype(kind: ForgeKind, action: PullAction) -> Option<&'static str> {
    kinds::dialect_of(kind).pull_subtype(action)
}

/// Decodes the value of a form's field. Unlike `form_urlencoded`, it keeps bytes that are not UTF-8.
pub fn decode_form(value: &[u8]) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(value.len() + 1);
    for word in value.split(|byte| *byte == b'+') {
        decoded.extend(percent_decode(word));
        decoded.push(b' ');
    }
    decoded.pop();
    decoded
}

/// The JSON of a body, which may be a form.
fn json_of(body: &[u8]) -> Cow<'_, [u8]> {
    body.strip_prefix(FORM_PREFIX).map_or(Cow::Borrowed(body), |value| decode_form(value).into())
}

fn first_header<'a>(headers: &'a HeaderMap, names: &[&str]) -> Option<&'a str> {
    names.iter().find_map(|name| headers.get(*name)?.to_str().ok())
}

impl Subject {
    /// Reads the body of the event `name`, which is JSON or a form. `None` for an event of the organization.
    pub fn read(kind: ForgeKind, name: &str, body: &[u8]) -> serde_json::Result<Option<Self>> {
        let json = json_of(body);
        let fields: SubjectFields<'_> = serde_json::from_slice(&json)?;
        let dialect = kinds::dialect_of(kind);
        let change = dialect.change(name, &fields);
        let subject = dialect.subject(name, fields);
        Ok(subject.map(|subject| Self { change, ..subject }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_actions_on_which_a_ci_acts_are_read() {
        use PullAction::{Closed, Opened, ReadyForReview, Synchronized};
        let head = "a".repeat(40);
        let pull =
            json!({ "number": 7, "state": "open", "head": { "sha": head }, "updated_at": "2026-01-31T13:00:00+01:00" });
        let hook = |action: &str| json!({ "action": action, "pull_request": pull });
        let renamed = |title: &str| json!({ "action": "edited", "pull_request": pull, "changes": { "title": { "from": title } } });
        let merge_request = |action: &str, oldrev: Option<&str>, time: &str| {
            json!({ "object_attributes": {
                "iid": 7, "state": "opened", "action": action, "oldrev": oldrev, "last_commit": { "id": head },
                "updated_at": time,
            } })
        };
        for (kind, body, expected) in [
            (ForgeKind::Github, hook("synchronize"), Some(Synchronized)),
            (ForgeKind::Github, hook("labeled"), None),
            (ForgeKind::Gitea, hook("synchronized"), Some(Synchronized)),
            (ForgeKind::Github, hook("ready_for_review"), Some(ReadyForReview)),
            (ForgeKind::Gitea, renamed("[wip] Add"), Some(ReadyForReview)),
            (ForgeKind::Gitea, renamed("Ad"), None),
            (ForgeKind::Gitea, hook("deleted"), Some(Closed)),
            (ForgeKind::Gitea, json!({ "action": "opened", "pull_request": 7 }), None),
            (ForgeKind::Gitlab, merge_request("open", None, "2026-01-31 12:00:00 UTC"), Some(Opened)),
            (ForgeKind::Gitlab, merge_request("merge", None, "2026-01-31 13:00:00 +0100"), Some(Closed)),
            (ForgeKind::Gitlab, merge_request("update", Some("b"), "2026-01-31T12:00:00.250Z"), Some(Synchronized)),
            (ForgeKind::Gitlab, merge_request("update", None, "2026-01-31 12:00:00 UTC"), None),
        ] {
            let expected = expected.map(|action| {
                let updated_at = "2026-01-31T12:00:00Z".parse().unwrap();
                let state = PullState { head: head.clone(), is_open: action != Closed, is_draft: false, updated_at };
                PullHook { number: 7, action, state }
            });
            assert_eq!(PullHook::read(kinds::dialect_of(kind), &body), expected, "{body}");
        }
    }
}
