//! The webhooks that surehook relays from a forge: their names, their event types and their headers. Pure.
//!
//! An event's payload is the forge's body. Its headers follow from that and its type, so a backfill sends the same request.

use std::borrow::Cow;

use bytes::Bytes;
use jiff::Timestamp;
use percent_encoding::percent_decode;
use serde::Deserialize;
use serde_json::value::RawValue;
use surehook_core::model::comparison::PullAction;
use surehook_outbox::model::routing::Webhook;

use super::formats::{Forge, gitea};

/// The start of a form-encoded body. The rest is its JSON.
pub const FORM_PREFIX: &[u8] = b"payload=";
/// The SQL function `outbox_subscribes_to` knows it too.
const TYPE_PREFIX: &str = "surehook.relay.";
/// The last part of the type of an event that surehook has built. It follows a subtype.
const RECONSTRUCTED: &str = "reconstructed";
const SUBTYPE_BYTES_MAX: usize = 64;

const GITHUB_EVENTS: &str = "branch_protection_configuration branch_protection_rule check_run check_suite \
    code_scanning_alert commit_comment custom_property_values dependabot_alert deploy_key deployment deployment_status \
    discussion discussion_comment fork gollum issue_comment issue_dependencies issues label member merge_group milestone \
    package page_build public pull_request pull_request_review pull_request_review_comment pull_request_review_thread \
    registry_package release repository repository_advisory repository_import repository_ruleset secret_scanning_alert \
    secret_scanning_alert_location security_and_analysis star status sub_issues team_add watch workflow_job workflow_run";
const GITEA_EVENTS: &str = "fork issue_comment issues package pull_request pull_request_approved pull_request_comment \
    pull_request_rejected release repository status wiki workflow_job workflow_run";
const GITLAB_EVENTS: &str = "confidential_issue confidential_note deployment emoji feature_flag issue job merge_request \
    milestone note pipeline release resource_access_token wiki_page";

/// The events of a repository that an endpoint in this format can select, other than ref updates.
pub(crate) fn names(forge: Forge) -> impl Iterator<Item = &'static str> {
    let names = match forge {
        Forge::GitHub => GITHUB_EVENTS,
        Forge::Gitea => GITEA_EVENTS,
        Forge::GitLab => GITLAB_EVENTS,
    };
    names.split_whitespace()
}

/// The name of an event, from its header or an option: `Merge Request Hook` is `merge_request`.
pub fn normalize(forge: Forge, text: &str) -> String {
    let name = text.trim().to_ascii_lowercase().replace(['-', ' '], "_");
    match (forge, name.as_str()) {
        (Forge::GitLab, "pull_request") => "merge_request".into(),
        (Forge::GitLab, name) => name.strip_suffix("_hook").unwrap_or(name).into(),
        _ => name,
    }
}

/// The kind of a relayed webhook.
#[derive(Clone, Copy)]
pub struct Relayed<'a> {
    forge: Forge,
    pub(crate) name: &'a str,
    /// `X-Gitea-Event-Type`, if it differs from the name.
    subtype: Option<&'a str>,
    /// The forge's webhook was missing, and surehook has built the body from the API.
    is_reconstructed: bool,
}

impl<'a> Relayed<'a> {
    /// `None` for an event that is not relayed.
    pub fn new(forge: Forge, name: &'a str, subtype: Option<&'a str>) -> Option<Self> {
        let is_word = |text: &&str| {
            (1..=SUBTYPE_BYTES_MAX).contains(&text.len())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
        };
        let subtype = subtype.filter(|subtype| forge == Forge::Gitea && *subtype != name).filter(is_word);
        names(forge).any(|known| known == name).then_some(Self { forge, name, subtype, is_reconstructed: false })
    }

    /// The forge's event for pull requests.
    pub fn pull_request(forge: Forge) -> Self {
        let name = if forge == Forge::GitLab { "merge_request" } else { "pull_request" };
        Self { forge, name, subtype: None, is_reconstructed: false }
    }

    /// The event that replaces a missing webhook of a pull request.
    pub fn reconstructed(forge: Forge, action: PullAction) -> Self {
        let event = Self::pull_request(forge);
        let is_sync = forge == Forge::Gitea && action == PullAction::Synchronized;
        Self { subtype: Some(if is_sync { "pull_request_sync" } else { event.name }), is_reconstructed: true, ..event }
    }

    pub fn name(self) -> &'a str {
        self.name
    }

    /// `None` unless this is the type of an event that was relayed from such a forge.
    pub(crate) fn parse(forge: Forge, event_type: &'a str) -> Option<Self> {
        let mut parts = event_type.strip_prefix(TYPE_PREFIX)?.split('.');
        parts.next().filter(|format| *format == forge.as_str())?;
        Some(Self {
            forge,
            name: parts.next()?,
            subtype: parts.next(),
            is_reconstructed: parts.next() == Some(RECONSTRUCTED),
        })
    }

    /// The forge's name for an event of this type, if it is a relayed one.
    pub(crate) fn name_in(event_type: &str) -> Option<&str> {
        event_type.strip_prefix(TYPE_PREFIX)?.split('.').nth(1)
    }

    pub(crate) fn is_event_type(event_type: &str) -> bool {
        event_type.starts_with(TYPE_PREFIX)
    }

    pub fn event_type(self) -> String {
        let subtype = self.subtype.map(|subtype| format!(".{subtype}")).unwrap_or_default();
        let mark = if self.is_reconstructed { format!(".{RECONSTRUCTED}") } else { String::new() };
        format!("{TYPE_PREFIX}{}.{}{subtype}{mark}", self.forge.as_str(), self.name)
    }

    /// The request that the forge made, without its signature and delivery id.
    pub(crate) fn render(self, body: Bytes) -> Webhook {
        let mut webhook = Webhook::new(self.name, body.clone());
        if body.starts_with(FORM_PREFIX) {
            webhook = webhook.with_header("Content-Type", "application/x-www-form-urlencoded");
        }
        if self.is_reconstructed {
            webhook = webhook.with_header("X-Event-Reconstructed", "true");
        }
        match self.forge {
            Forge::GitHub => webhook.with_header("X-GitHub-Event", self.name),
            Forge::Gitea => gitea::with_event(webhook, self.name, self.subtype.unwrap_or(self.name)),
            Forge::GitLab => {
                let capitalized = |word: &str| {
                    let (first, rest) = word.split_at_checked(1).unwrap_or_default();
                    format!("{}{rest} ", first.to_ascii_uppercase())
                };
                let words: String = self.name.split('_').map(capitalized).collect();
                let webhook = webhook.with_header("X-Gitlab-Event", format!("{words}Hook"));
                let project = Subject::read(Forge::GitLab, self.name, &body).ok().flatten();
                match project.as_ref().and_then(Subject::site_url) {
                    Some(url) => webhook.with_header("X-Gitlab-Instance", url),
                    None => webhook,
                }
            }
        }
    }
}

/// The repository that a webhook is about.
#[derive(Deserialize)]
pub struct Subject {
    pub id: Option<i64>,
    #[serde(alias = "path_with_namespace")]
    pub full_name: Option<String>,
    web_url: Option<String>,
    created_at: Option<Box<RawValue>>,
    #[serde(skip)]
    pub change: Option<Change>,
}

/// A change to a repository that a listing or a fetch cannot always recognize.
pub enum Change {
    /// With the name of the ref.
    Pushed(String),
    Deleted,
    /// With its new full name.
    Transferred(String),
}

impl Subject {
    /// Reads the body of the event `name`, which is JSON or a form. `None` for an event of the organization.
    pub fn read(forge: Forge, name: &str, body: &[u8]) -> serde_json::Result<Option<Self>> {
        #[derive(Deserialize)]
        struct Fields<'a> {
            repository: Option<Subject>,
            forkee: Option<Subject>,
            project: Option<Subject>,
            project_id: Option<i64>,
            // These can have any type and size, so they are decoded only if they are strings.
            #[serde(borrow)]
            action: Option<&'a RawValue>,
            event_name: Option<&'a RawValue>,
            path_with_namespace: Option<&'a RawValue>,
            r#ref: Option<&'a RawValue>,
        }
        let json = json_of(body);
        let Fields { repository, forkee, project, project_id, action, event_name, path_with_namespace, r#ref } =
            serde_json::from_slice(&json)?;
        let text = |value: Option<&RawValue>| serde_json::from_str::<String>(value?.get()).ok();
        let change = match (name, text(event_name.or(action)).as_deref()) {
            ("repository", Some("deleted")) | ("project" | "system", Some("project_destroy")) => Some(Change::Deleted),
            ("repository", Some("transferred")) => {
                repository.as_ref().and_then(|moved| moved.full_name.clone()).map(Change::Transferred)
            }
            ("project" | "system", Some("project_transfer")) => text(path_with_namespace).map(Change::Transferred),
            ("push" | "tag_push" | "system", _) => text(r#ref).map(Change::Pushed),
            _ => None,
        };
        let subject = match forge {
            // Gitea calls the original the forkee, and the new fork the repository.
            Forge::Gitea if name == "fork" => forkee,
            Forge::GitHub | Forge::Gitea => repository,
            Forge::GitLab => match project {
                Some(project) => Some(Self { id: project.id.or(project_id), ..project }),
                None => project_id.map(|id| Self {
                    id: Some(id),
                    full_name: None,
                    web_url: None,
                    created_at: None,
                    change: None,
                }),
            },
        };
        Ok(subject.map(|subject| Self { change, ..subject }))
    }

    /// GitHub's pushes have it in seconds, and its other events and Gitea's as text. GitLab's do not have it.
    pub fn created_at(&self) -> Option<Timestamp> {
        let json = self.created_at.as_ref()?.get();
        match json.parse() {
            Ok(seconds) => Timestamp::from_second(seconds).ok(),
            Err(_) => serde_json::from_str::<String>(json).ok()?.parse().ok(),
        }
    }

    fn site_url(&self) -> Option<&str> {
        let url = self.web_url.as_deref()?.strip_suffix(self.full_name.as_deref()?)?.strip_suffix('/')?;
        url.bytes().all(|byte| byte.is_ascii_graphic()).then_some(url)
    }
}

/// The JSON of a body, which may be a form.
pub fn json_of(body: &[u8]) -> Cow<'_, [u8]> {
    body.strip_prefix(FORM_PREFIX).map_or(Cow::Borrowed(body), |value| decode_form(value).into())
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
