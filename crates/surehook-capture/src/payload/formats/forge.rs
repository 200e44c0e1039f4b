//! Chooses and renders the webhooks that each kind of forge sends for a ref update.

use surehook_core::model::forges::ForgeKind;
use surehook_core::model::pushes::payload::PushEvent;
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::model::routing::Webhook;

use super::forge_push::{ForgeEvent, Push};
use super::{gitea, github, gitlab};
use crate::payload::facts::Limits;

/// The payload format of a kind of forge.
pub(crate) trait ForgeFormat {
    /// The events that this format sends for ref updates.
    fn events(self) -> &'static [ForgeEvent];
    /// The events that the forge sends for this update, in order.
    fn events_for(self, push: &PushEvent) -> &'static [ForgeEvent];
    /// The same for a repository on that forge, whose own webhooks are passed on.
    fn own_events_for(self, push: &PushEvent) -> &'static [ForgeEvent];
    /// Renders one event. `reconstructed` becomes a header, because strict receivers reject unknown fields.
    fn render(self, kind: ForgeEvent, push: &Push) -> Webhook;
    /// The request of `endpoint test`. `push` supplies the repository.
    fn test_request(self, endpoint: &Endpoint, push: Push) -> Webhook;
    /// Adds the headers that name a relayed event.
    fn with_event(self, webhook: Webhook, name: &str, subtype: Option<&str>) -> Webhook;
}

impl ForgeFormat for ForgeKind {
    fn events(self) -> &'static [ForgeEvent] {
        match self {
            Self::Github | Self::Gitea => &[ForgeEvent::Push, ForgeEvent::Create, ForgeEvent::Delete],
            Self::Gitlab => &[ForgeEvent::Push, ForgeEvent::TagPush],
        }
    }

    fn events_for(self, push: &PushEvent) -> &'static [ForgeEvent] {
        use ForgeEvent::{Create, Delete, Push, TagPush};
        let is_tag = push.tag().is_some();
        match self {
            Self::Gitlab if is_tag => &[TagPush],
            Self::Gitlab => &[Push],
            _ if push.ref_type().is_none() => &[Push],
            Self::Gitea if push.created && is_tag => &[Push, Create],
            Self::Gitea if push.deleted && !is_tag => &[Delete],
            _ if push.created => &[Create, Push],
            _ if push.deleted => &[Push, Delete],
            Self::Github | Self::Gitea => &[Push],
        }
    }

    fn own_events_for(self, push: &PushEvent) -> &'static [ForgeEvent] {
        match self {
            // Gitea reports a moved tag as created, and Woodpecker builds a tag only for `create`.
            Self::Gitea if push.tag().is_some() && !push.deleted => &[ForgeEvent::Push, ForgeEvent::Create],
            _ => self.events_for(push),
        }
    }

    fn render(self, kind: ForgeEvent, push: &Push) -> Webhook {
        let webhook = render_within_limit(self, kind, push);
        if push.event.reconstructed { webhook.with_header("X-Event-Reconstructed", "true") } else { webhook }
    }

    fn test_request(self, endpoint: &Endpoint, mut push: Push) -> Webhook {
        match self {
            Self::Github => github::ping(endpoint, &push),
            Self::Gitea | Self::Gitlab => {
                // Some receivers start a build for every listed commit.
                push.event.commits = Vec::new();
                push.event.total_commits = 0;
                push.facts.description = Some(super::sample::TEXT.into());
                self.render(ForgeEvent::Push, &push)
            }
        }
    }

    fn with_event(self, webhook: Webhook, name: &str, subtype: Option<&str>) -> Webhook {
        match self {
            Self::Github => webhook.with_header("X-GitHub-Event", name),
            Self::Gitea => gitea::with_event(webhook, name, subtype.unwrap_or(name)),
            Self::Gitlab => gitlab::with_event(webhook, name),
        }
    }
}

/// A shortened payload lists no files at all, because receivers take any list to be complete.
fn render_within_limit(forge: ForgeKind, kind: ForgeEvent, push: &Push) -> Webhook {
    let (render, mut commits_max): (fn(ForgeEvent, &Push) -> Webhook, usize) = match forge {
        ForgeKind::Github => (github::render, usize::MAX),
        ForgeKind::Gitea => (gitea::render, usize::MAX),
        ForgeKind::Gitlab => (gitlab::render, gitlab::COMMITS_MAX),
    };
    let fits = |webhook: &Webhook| webhook.body.len() <= Limits::default().payload_bytes_max;
    if push.event.lists_all_files() && push.event.commits.len() <= commits_max {
        let webhook = render(kind, push);
        if fits(&webhook) {
            return webhook;
        }
    }
    loop {
        let webhook = render(kind, &push.shortened(commits_max));
        if fits(&webhook) || commits_max == 0 {
            return webhook;
        }
        commits_max = commits_max.min(push.event.commits.len()) / 2;
    }
}
