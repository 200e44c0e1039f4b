//! Puts alerts into words, and renders them for each channel. Pure.
//!
//! - `title` writes the first line of every kind, and `details` the text of a page with several members.
//! - `missing_builds`, `unbuilt_heads` and `ended_builds` have the sentences about builds.
//! - `updates` has the further messages about dead letters, and about the pages that a chat or pager has missed.
//! - `native`, `pagerduty` and `slack` each render one channel. Slack's text and templates derive from the native body,
//!   so that a backfill renders them as the monitor did.
//!
//! `tests/messages.txt` shows the opening and the closing message of every kind.
//!
//! This is in core because the router, the monitor and the watchdog all render alerts.

pub mod details;
pub mod ended_builds;
pub mod missing_builds;
mod native;
mod pagerduty;
pub mod slack;
#[cfg(test)]
mod tests;
pub mod title;
pub mod unbuilt_heads;
pub mod updates;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::builds::AlertedBuild;
use super::problem::page::PageMessage;
use super::problem::{AdviceFacts, Cause, Kind, Severity};
use super::{Alert, runbook};

pub const TITLE_CHARS_MAX: usize = 160;

/// The most builds in one body.
const BUILDS_MAX: usize = 20;
/// Three lists of this size keep an event below PagerDuty's limit of 512 KB.
const NAMES_BYTES_MAX: usize = 128 * 1024;
const DETAILS_LINK: &str = "Details";
const RUNBOOK_LINK: &str = "Runbook";

/// The bodies of an event about an alert.
#[derive(Clone, Debug)]
pub struct RenderedAlert {
    /// For endpoints of the native format.
    pub native: Vec<u8>,
    /// For endpoints of the PagerDuty format, without the routing key.
    pub pagerduty: Vec<u8>,
}

/// The process that sends an alert, and the addresses that the alert links to. An empty address adds no link.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    pub node: String,
    pub runbook_url: String,
    pub public_url: String,
}

/// A problem that a watchdog has measured itself, for its own destination.
pub struct MeasuredProblem<'a> {
    pub kind: Kind,
    pub cause: Cause,
    pub details: &'a str,
    pub message_id: Uuid,
    pub is_open: bool,
    /// When it began or ended.
    pub changed_at: Timestamp,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Link {
    text: String,
    url: String,
}

/// What every channel shows of a message.
struct Content<'a> {
    message: &'a PageMessage,
    origin: &'a Origin,
    title: String,
    severity: Severity,
    advice: Vec<String>,
    /// `None` for a kind of a later release.
    runbook: Option<String>,
    dashboard_url: Option<String>,
    builds: Vec<AlertedBuild>,
}

/// Renders the trigger or the resolve of a page.
pub fn render(message: &PageMessage, origin: &Origin) -> RenderedAlert {
    let content = Content::new(message, origin);
    RenderedAlert { native: bytes(&native::page(&content)), pagerduty: bytes(&pagerduty::page(&content)) }
}

/// Renders the native body of a follow-up. `message` is that of its page, with the builds to report.
pub fn render_follow_up(message: &PageMessage, origin: &Origin) -> Vec<u8> {
    bytes(&native::follow_up(&Content::new(message, origin)))
}

/// Renders the trigger or the resolve of a measured problem.
pub fn render_measured(problem: &MeasuredProblem<'_>, origin: &Origin) -> RenderedAlert {
    let alert = Alert {
        alert_id: problem.message_id,
        kind: problem.kind.name().into(),
        subject: origin.node.clone(),
        name: String::new(),
        details: problem.details.into(),
        opened_at: problem.changed_at,
        resolved_at: (!problem.is_open).then_some(problem.changed_at),
    };
    let dedup_key = format!("surehook:watchdog:{}:{}", alert.kind, origin.node);
    let message = PageMessage { dedup_key, cause: problem.cause, ..PageMessage::new(alert, 1) };

    let mut content = Content { dashboard_url: None, ..Content::new(&message, origin) };
    // Delivery has stopped, so none of these is only a warning.
    if content.severity == Severity::Warning {
        content.severity = Severity::Error;
    }
    // The usual advice names an endpoint, which is unknown here.
    if problem.kind == Kind::OldestPending {
        content.advice = vec!["Find the cause: surehook doctor".into()];
    }
    RenderedAlert { native: bytes(&native::measured(&content)), pagerduty: bytes(&pagerduty::measured(&content)) }
}

/// The native payload of a sample alert, for validating and testing templates.
pub fn sample(opened_at: Timestamp, resolved_at: Option<Timestamp>) -> Value {
    let alert = Alert {
        alert_id: Uuid::nil(),
        kind: Kind::DeadLetters.name().into(),
        subject: "test".into(),
        name: "test".into(),
        details: "This is a test from surehook.".into(),
        opened_at,
        resolved_at,
    };
    let mut sample = native::page(&Content::new(&PageMessage::new(alert, 1), &Origin::default()));
    sample["title"] = "This is a test from surehook".into();
    sample
}

impl<'a> Content<'a> {
    fn new(message: &'a PageMessage, origin: &'a Origin) -> Self {
        let alert = &message.alert;
        let kind = Kind::parse(&alert.kind);
        let facts = AdviceFacts { cause: message.cause, delivery_id: message.delivery_id };
        let page = kind.and_then(|kind| kind.subject_page(&alert.name));

        let mut builds = Vec::from_iter(message.builds.listed.iter().take(BUILDS_MAX).cloned());
        for build in &mut builds {
            let has_event = !build.delivery_id.is_nil();
            let page = if has_event { format!("events/{}", build.event_id) } else { "builds?state=missing".to_owned() };
            build.links.dashboard = origin.dashboard(&page);
        }

        Self {
            message,
            origin,
            title: title::of_page(message),
            severity: kind.and_then(Kind::severity).unwrap_or(Severity::Error),
            advice: kind.map(|kind| kind.advice_for(&alert.name, facts)).unwrap_or_default(),
            runbook: kind.map(|_| runbook::link_to(&origin.runbook_url, &alert.kind)),
            dashboard_url: origin.dashboard(page.as_deref().unwrap_or("alerts")),
            builds,
        }
    }

    /// The pages that a reader can open, the most specific first.
    fn links(&self) -> Vec<Link> {
        let mut links = self.build_links();
        links.extend(link(DETAILS_LINK, self.details_url().as_ref()));
        links.extend(link(RUNBOOK_LINK, self.runbook_url()));
        links
    }

    /// The pages on the forge and in the CI server, if the message is about one build.
    fn build_links(&self) -> Vec<Link> {
        let [only] = &self.builds[..] else { return Vec::new() };
        let urls = &only.links;
        let pages = [("Pull request", &urls.pull_request), ("Commit", &urls.commit), ("Build", &urls.build)];
        pages.into_iter().filter_map(|(text, url)| link(text, url.as_ref())).collect()
    }

    /// For builds, a page that also opens for a token that may only read their repository.
    fn details_url(&self) -> Option<String> {
        match &self.builds[..] {
            [] => self.dashboard_url.clone(),
            [only] => only.links.dashboard.clone(),
            [first, others @ ..] => {
                let mut query = url::form_urlencoded::Serializer::new(String::new());
                if first.result.is_missing() {
                    query.append_pair("state", "missing");
                }
                if others.iter().all(|other| other.repository == first.repository) {
                    query.append_pair("repository", &first.repository);
                }
                self.origin.dashboard(format!("builds?{}", query.finish()).trim_end_matches('?'))
            }
        }
    }

    /// By default, the runbook is a path in the source code, which is no link.
    fn runbook_url(&self) -> Option<&String> {
        self.runbook.as_ref().filter(|_| !self.origin.runbook_url.is_empty())
    }

    /// Null if the cause is unspecified.
    fn cause_code(&self) -> Value {
        match self.message.cause {
            Cause::Unspecified => Value::Null,
            cause => cause.to_string().into(),
        }
    }

    /// The details have room for only some of the members, so these fields list them.
    fn add_members(&self, fields: &mut Value) {
        let message = self.message;
        let members = within_size(&message.members);
        fields["cause"] = self.cause_code();
        fields["members"] = members.into();
        fields["subjects"] = within_size(&message.subjects).into();
        if message.alert.kind == Kind::BuildMissing.name() && message.alert.resolved_at.is_none() {
            fields["repositories"] = members.into();
        }
    }
}

impl Origin {
    /// The address of a page of the dashboard.
    fn dashboard(&self, path: &str) -> Option<String> {
        (!self.public_url.is_empty()).then(|| format!("{}/-/{path}", self.public_url.trim_end_matches('/')))
    }
}

fn link(text: &str, url: Option<&String>) -> Option<Link> {
    url.map(|url| Link { text: text.to_owned(), url: url.clone() })
}

fn within_size(names: &[String]) -> &[String] {
    let mut bytes = 0;
    let fits = |name: &&String| {
        bytes += name.len();
        bytes <= NAMES_BYTES_MAX
    };
    &names[..names.iter().take_while(fits).count()]
}

fn bytes(body: &Value) -> Vec<u8> {
    body.to_string().into_bytes()
}
