//! The text of an alert for Slack, and for the chat servers that accept the same body.
//!
//! It uses only links, because Mattermost and Discord do not share Slack's other markup.

use std::cmp::Reverse;

use jiff::Timestamp;
use serde::Deserialize;
use serde_json::Value;

use super::missing_builds::{WEBHOOK_SETTINGS, by_author, context_label, ref_label, refs_of, repository_label};
use super::{BUILDS_MAX, DETAILS_LINK, Link, RUNBOOK_LINK, ended_builds, missing_builds};
use crate::model::alerts::builds::{AlertedBuild, BuildResult, MissingRef, items};
use crate::model::builds::pull_request::number_in;
use crate::model::chat::{escape, link};
use crate::model::wording::{capitalized, list, short_id, span_words, truncate};

/// Discord accepts no more.
const TEXT_CHARS_MAX: usize = 2_000;
/// The part of that for a list of builds with their advice. The rest is for the title, the counts and the last links.
const LIST_CHARS_MAX: usize = 1_600;
const ITEMS_MAX: usize = 8;
const DETAILS_CHARS_MAX: usize = 1_000;
/// A longer link to a CI server would displace the advice.
const STATUS_URL_BYTES_MAX: usize = 500;
const STILL_MISSING_MAX: usize = 5;
const PLACES_MAX: usize = 2;

/// See [`items`]. The title and the author of the first build are shown.
type Item<'a> = Vec<&'a AlertedBuild>;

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
    missing_count: Option<u64>,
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

    match &items(&fields.builds)[..] {
        // The watchdog does not know what has become of the builds.
        [first, ..] if is_resolved && first[0].result.is_missing() => {}
        [] if is_resolved => {}
        [] => add_problem(&mut text, &fields),
        [only] if fields.build_count <= only.len() as u64 => add_item(&mut text, only, &fields),
        _ => add_list(&mut text, &fields),
    }

    if fields.builds.is_empty() {
        text.lines.extend(other_builds(&fields));
    }
    text.join()
}

/// Whether the chat does not get this alert, because a follow-up will take its place.
pub fn is_left_to_follow_up(body: &Value) -> bool {
    body["awaits_results"] == true
}

/// The builds that the text of a message about these names. The others do not fit.
pub fn named_builds(builds: &[AlertedBuild]) -> Vec<AlertedBuild> {
    fitting_items(builds).into_iter().flatten().cloned().collect()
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

fn add_item(text: &mut Text, item: &[&AlertedBuild], fields: &Fields) {
    text.lines.push(observation(item, fields.now()));
    text.lines.extend(advice(item));
    text.lines.extend(other_builds(fields));

    let command = format!("surehook delivery explain {}", short_id(item[0].delivery_id));
    text.lines.extend(details_line(fields, needs_command(item).then_some(command)));
}

fn add_list(text: &mut Text, fields: &Fields) {
    let items = fitting_items(&fields.builds);
    let listed = items.concat();
    text.lines.extend(list_lines(&items));
    let others = fields.build_count.saturating_sub(listed.len() as u64);
    if others > 0 {
        text.lines.push(format!("• and {others} more"));
    }
    text.lines.extend(advice(&listed));
    text.lines.extend(other_builds(fields));

    let command = "surehook build list --state missing".to_owned();
    text.lines.extend(details_line(fields, needs_command(&listed).then_some(command)));
}

/// The first items that fit into one message together with their advice, and at least one.
fn fitting_items(builds: &[AlertedBuild]) -> Vec<Item<'_>> {
    let chars = |items: &[Item<'_>]| -> usize {
        let lines = list_lines(items).into_iter().chain(advice(&items.concat()));
        lines.map(|line| line.chars().count() + 1).sum()
    };

    let mut items = items(&builds[..builds.len().min(BUILDS_MAX)]);
    items.truncate(ITEMS_MAX);
    while items.len() > 1 && chars(&items) > LIST_CHARS_MAX {
        items.pop();
    }
    items
}

/// Gives each sentence of the explanations once. A line has those that apply to the same builds, the widest first.
fn advice(builds: &[&AlertedBuild]) -> Vec<String> {
    let explained = Vec::from_iter(builds.iter().map(|build| (*build, sentences(&build.explanation))));
    let mut groups: Vec<(Vec<&AlertedBuild>, Vec<&str>)> = Vec::new();
    for sentence in explained.iter().flat_map(|(_, sentences)| sentences) {
        let alike = explained.iter().filter(|(_, sentences)| sentences.contains(sentence));
        let alike = Vec::from_iter(alike.map(|(build, _)| *build));
        match groups.iter_mut().find(|(others, _)| *others == alike) {
            Some((_, known)) if known.contains(sentence) => {}
            Some((_, known)) => known.push(sentence),
            None => groups.push((alike, vec![sentence])),
        }
    }
    groups.sort_by_key(|(alike, _)| Reverse(alike.len()));

    let mut lines = Vec::new();
    for (alike, sentences) in groups {
        let mut places = Vec::from_iter(alike.iter().map(|build| missing_builds::place(&[build])));
        places.dedup();
        let scope = if alike.len() == builds.len() { String::new() } else { list(&places, PLACES_MAX) + ": " };
        let line = escape(&(scope + &join_sentences(&sentences)));

        // Each repository has its own page.
        let url = alike[0].links.webhooks.as_deref();
        let url = url.filter(|_| alike.iter().all(|build| build.repository == alike[0].repository));
        lines.push(line.replacen(WEBHOOK_SETTINGS, &link(WEBHOOK_SETTINGS, url), 1));
    }
    lines
}

/// Splits an explanation, but not within a quotation.
fn sentences(explanation: &str) -> Vec<&str> {
    let mut sentences = Vec::new();
    let mut start = 0;
    let mut is_quoted = false;
    for (position, character) in explanation.char_indices() {
        is_quoted ^= character == '"';
        if character == '\n' || (character == ' ' && !is_quoted && explanation[..position].ends_with('.')) {
            sentences.push(&explanation[start..position]);
            start = position + 1;
        }
    }
    sentences.push(&explanation[start..]);
    sentences.retain(|sentence| !sentence.is_empty());
    sentences
}

/// A command ends its line.
fn join_sentences(sentences: &[&str]) -> String {
    let with_separator = |text: &&str| [*text, if missing_builds::has_command(text) { "\n" } else { " " }].concat();
    String::from_iter(sentences.iter().map(with_separator)).trim_end().to_owned()
}

/// What was seen of one item, with its links.
fn observation(item: &[&AlertedBuild], now: Timestamp) -> String {
    let build = item[0];
    let commit = commit_link(build);
    let status = build.context.as_ref().map(|context| status_link(&context_label(context), build));
    let pull_request = item.iter().find(|build| is_pull_request(build)).map(|build| ref_link(build));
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

fn list_lines(items: &[Item<'_>]) -> Vec<String> {
    let mut lines = Vec::new();
    for item in items {
        let build = item[0];
        let mut line = format!("• {} {}", escape(&repository_label(&build.repository)), refs_of(item, ref_link));
        if !item.iter().all(|build| is_pull_request(build)) {
            line += &format!(" {}", commit_link(build));
        }

        // A push has its author's name, and a pull request the login. One commit gets one of them.
        let first_of_commit = items.iter().map(|item| item[0]).find(|first| first.has_commit_of(build));
        line += &escape(&by_author(first_of_commit.unwrap_or(build)));

        if build.result != BuildResult::Missing {
            line += &format!(": {}", status_link(ended_builds::word(build.result), build));
        }
        if build.later_commit.is_some() {
            line += " for a later commit";
        }
        lines.push(line);
    }
    lines
}

/// What is missing beside the builds of the message.
fn other_builds(fields: &Fields) -> Option<String> {
    match fields.missing_count {
        Some(count) => Some(format!("In all, {count} builds are missing.")),
        None if fields.still_missing.is_empty() => None,
        None => Some(still_missing(fields)),
    }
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

/// Only a pull request has a link.
fn ref_link(build: &AlertedBuild) -> String {
    link(&ref_label(&build.ref_name), build.links.pull_request.as_deref())
}

fn status_link(text: &str, build: &AlertedBuild) -> String {
    link(text, build.links.build.as_deref().filter(|url| url.len() <= STATUS_URL_BYTES_MAX))
}

fn is_pull_request(build: &AlertedBuild) -> bool {
    number_in(&build.ref_name).is_some()
}

/// Whether a build is missing, and no advice has a command yet.
fn needs_command(builds: &[&AlertedBuild]) -> bool {
    builds.iter().any(|build| build.result.is_missing())
        && !builds.iter().any(|build| missing_builds::has_command(&build.explanation))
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
