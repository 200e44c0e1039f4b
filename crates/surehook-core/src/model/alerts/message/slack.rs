//! The text of an alert for Slack, and for the chat servers that accept the same body.
//!
//! It uses only links, because Mattermost and Discord do not share Slack's other markup.

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::missing_builds::{by_author, context_label, place, ref_label, repository_label};
use super::{DETAILS_LINK, Link, RUNBOOK_LINK, ended_builds, missing_builds};
use crate::model::alerts::builds::{AlertedBuild, BuildResult, CHAT_BUILDS_MAX, MissingRef};
use crate::model::builds::pull_request::number_in;
use crate::model::chat::{escape, link};
use crate::model::wording::{capitalized, list, short_id, span_words, truncate};

/// Discord accepts no more.
const TEXT_CHARS_MAX: usize = 2_000;
const DETAILS_CHARS_MAX: usize = 1_000;
const STILL_MISSING_MAX: usize = 5;

/// The fields of a native body. An earlier release has stored only some of them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    kind: String,
    severity: String,
    state: String,
    name: String,
    title: Option<String>,
    details: String,
    what_to_do: Vec<String>,
    links: Vec<Link>,
    builds: Vec<AlertedBuild>,
    build_count: u64,
    still_missing: Vec<MissingRef>,
    opened_at: Option<Timestamp>,
    followed_up_at: Option<Timestamp>,
}

/// A message, in parts of which a long one loses the least important.
#[derive(Default)]
struct Text {
    title: String,
    /// The most important lines come first.
    lines: Vec<String>,
    footer: Vec<String>,
}

/// The escaped text for the native body of an alert or a follow-up.
pub fn text(body: &Value) -> String {
    let fields = Fields::deserialize(body).unwrap_or_default();
    let is_resolved = fields.state == "resolved";
    let untitled = || format!("{}: {} {}", capitalized(&fields.state), fields.kind, fields.name);
    let mut text = Text { title: escape(&fields.title.clone().unwrap_or_else(untitled)), ..Text::default() };

    match &fields.builds[..] {
        // The watchdog does not know what has become of the builds.
        [first, ..] if is_resolved && first.result.is_missing() => {}
        [] if is_resolved => {}
        [] => add_problem(&mut text, &fields),
        [only] if fields.build_count <= 1 => add_build(&mut text, only, &fields),
        _ => add_builds(&mut text, &fields),
    }

    if !fields.still_missing.is_empty() {
        text.footer.insert(0, still_missing(&fields));
    }
    text.join()
}

impl Text {
    fn join(mut self) -> String {
        loop {
            let all = [&self.title].into_iter().chain(&self.lines).chain(&self.footer);
            let text = Vec::from_iter(all.map(String::as_str)).join("\n");
            if text.chars().count() <= TEXT_CHARS_MAX || self.lines.pop().or_else(|| self.footer.pop()).is_none() {
                return text;
            }
        }
    }
}

fn add_problem(text: &mut Text, fields: &Fields) {
    let details = capitalized(&truncate(&fields.details, DETAILS_CHARS_MAX));
    if fields.title.as_ref() != Some(&details) {
        text.lines.push(escape(&details));
    }
    text.lines.extend(fields.what_to_do.iter().map(|step| format!("• {}", escape(step))));

    let mut footer = vec![escape(&format!("`{}`, {}", fields.kind, fields.severity))];
    footer.extend(further_links(fields));
    text.footer.push(footer.join(" · "));
}

fn add_build(text: &mut Text, build: &AlertedBuild, fields: &Fields) {
    text.lines.push(observation(build, fields.now()));
    if !build.explanation.is_empty() {
        text.lines.push(escape(&build.explanation));
    }

    let needs_command = build.result.is_missing() && !has_command(build);
    let command = format!("surehook delivery explain {}", short_id(build.delivery_id));
    text.footer.extend(details_line(fields, needs_command.then_some(command)));
}

fn add_builds(text: &mut Text, fields: &Fields) {
    let listed = &fields.builds[..fields.builds.len().min(CHAT_BUILDS_MAX)];
    text.lines.extend(listed.iter().map(list_item));
    let others = fields.build_count.saturating_sub(listed.len() as u64);
    if others > 0 {
        text.lines.push(format!("• and {others} more"));
    }

    // The remedies differ, so each is given once, for the first build to which it applies.
    let mut explained: Vec<&AlertedBuild> = Vec::new();
    for build in listed.iter().filter(|build| !build.explanation.is_empty()) {
        if explained.iter().all(|other| other.explanation != build.explanation) {
            explained.push(build);
        }
    }
    for build in explained {
        let alike = listed.iter().filter(|other| other.explanation == build.explanation);
        let places = Vec::from_iter(alike.map(place));
        let scope = if places.len() == listed.len() { String::new() } else { format!("{}: ", list(&places, 1)) };
        text.lines.push(escape(&format!("{scope}{}", build.explanation)));
    }

    let needs_command = listed.iter().any(|build| build.result.is_missing()) && !listed.iter().any(has_command);
    text.footer.extend(details_line(fields, needs_command.then(|| "surehook build list --state missing".to_owned())));
}

/// What was seen of one build, with its links.
fn observation(build: &AlertedBuild, now: Timestamp) -> String {
    let commit = commit_link(build);
    let status = build.context.as_ref().map(|context| link(&context_label(context), build.links.build.as_deref()));
    let pull_request = pull_request_link(build);
    let of_pull_request = pull_request.as_ref().map(|link| format!(" of {link}")).unwrap_or_default();
    let author = escape(&by_author(build));

    match (build.result, status, build.reported_at) {
        (BuildResult::Missing, status, _) => {
            let age = span(build.pushed_at, now);
            let run = status.map(|status| format!(" See {status}.")).unwrap_or_default();
            match pull_request {
                Some(pull_request) => format!("{commit} of {pull_request} has waited for {age}.{run}"),
                None => format!("{commit} was pushed {age} ago.{run}"),
            }
        }
        (BuildResult::Stuck, Some(status), Some(since)) => {
            format!("{status} has been pending on {commit}{of_pull_request} for {}.", span(since, now))
        }
        (_, Some(status), Some(reported_at)) => {
            let delay = span(build.pushed_at, reported_at);
            let later = build.later_commit.as_ref().map(|sha| format!(" on {sha:.7}")).unwrap_or_default();
            format!("{status} reported{later} {delay} after {commit}{of_pull_request}{author}.")
        }
        _ => format!("{commit}{of_pull_request}{author}."),
    }
}

fn list_item(build: &AlertedBuild) -> String {
    let target = match pull_request_link(build) {
        Some(pull_request) => format!("{} {pull_request}", escape(&repository_label(&build.repository))),
        None => format!("{} {}", escape(&place(build)), commit_link(build)),
    };
    let mut item = format!("• {target}{}", escape(&by_author(build)));
    if build.result != BuildResult::Missing {
        item += &format!(": {}", link(ended_builds::word(build.result), build.links.build.as_deref()));
    }
    if build.later_commit.is_some() {
        item += " for a later commit";
    }
    item
}

fn still_missing(fields: &Fields) -> String {
    let missing = &fields.still_missing;
    let is_own = |other: &MissingRef| fields.builds.iter().all(|build| build.repository == other.repository);
    let is_one_repository = !fields.builds.is_empty() && missing.iter().all(is_own);

    let name = |other: &MissingRef| {
        let label = ref_label(&other.ref_name);
        if is_one_repository { label } else { format!("{} {label}", repository_label(&other.repository)) }
    };
    let place = if is_one_repository { " in this repository" } else { "" };
    escape(&format!("Still missing{place}: {}.", list(&Vec::from_iter(missing.iter().map(name)), STILL_MISSING_MAX)))
}

/// The links to the dashboard and the runbook. `command` replaces the first if there is no dashboard.
fn details_line(fields: &Fields, command: Option<String>) -> Option<String> {
    let mut parts = further_links(fields);
    if fields.links.iter().all(|link| link.text != DETAILS_LINK) {
        parts.extend(command.map(|command| format!("{DETAILS_LINK}: {command}")));
    }
    (!parts.is_empty()).then(|| parts.join(" · "))
}

fn further_links(fields: &Fields) -> Vec<String> {
    let further = fields.links.iter().filter(|page| page.text == DETAILS_LINK || page.text == RUNBOOK_LINK);
    further.map(|page| link(&page.text, Some(&page.url))).collect()
}

fn commit_link(build: &AlertedBuild) -> String {
    link(&format!("{:.7}", build.commit), build.links.commit.as_deref())
}

fn pull_request_link(build: &AlertedBuild) -> Option<String> {
    number_in(&build.ref_name).map(|_| link(&ref_label(&build.ref_name), build.links.pull_request.as_deref()))
}

fn has_command(build: &AlertedBuild) -> bool {
    missing_builds::has_command(&build.explanation)
}

/// Beyond a minute, seconds are left out.
fn span(from: Timestamp, to: Timestamp) -> String {
    let seconds = to.duration_since(from).as_secs().max(0).unsigned_abs();
    span_words(if seconds < 60 { seconds } else { seconds - seconds % 60 })
}

impl Fields {
    fn now(&self) -> Timestamp {
        self.followed_up_at.or(self.opened_at).unwrap_or_default()
    }
}
