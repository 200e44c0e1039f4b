//! The title of an alert: what is wrong, and where. It has no id.

use super::{TITLE_CHARS_MAX, ended_builds, missing_builds};
use crate::model::alerts::Alert;
use crate::model::alerts::builds::PageBuilds;
use crate::model::alerts::problem::page::PageMessage;
use crate::model::alerts::problem::{Cause, Kind, Problem, SubjectType, builds_of, subject_id};
use crate::model::wording::{capitalized, list, split_lead, truncate};

const RESOLVED: &str = "Resolved: ";
const NAME_CHARS_MAX: usize = 60;

/// The facts from which a title is written.
struct Topic<'a> {
    /// `None` for a kind of a later release.
    kind: Option<Kind>,
    name: &'a str,
    cause: Cause,
    details: &'a str,
    members: Vec<&'a str>,
}

pub fn of_problem(problem: &Problem) -> String {
    let mut members = Vec::from_iter(problem.members.iter().map(|member| member.name.as_str()));
    members.sort_unstable();
    members.dedup();

    let cause = problem.advice_facts().cause;
    let topic = Topic { kind: Some(problem.kind), name: &problem.name, cause, details: &problem.details, members };
    fit(&topic.with_builds(&builds_of(problem.members.iter())))
}

/// For an alert that was stored without a title.
pub fn of_alert(alert: &Alert, cause: Cause) -> String {
    fit(&Topic::of_alert(alert, cause).title())
}

pub(super) fn of_page(message: &PageMessage) -> String {
    let builds = &message.builds;
    let members = Vec::from_iter(message.members.iter().map(String::as_str));
    let topic = Topic { members, ..Topic::of_alert(&message.alert, message.cause) };

    let has_ended = builds.listed.first().is_some_and(|build| !build.result.is_missing());
    let title = if has_ended {
        ended_builds::title(&builds.listed)
    } else if message.alert.resolved_at.is_some() {
        format!("{RESOLVED}{}", topic.title())
    } else {
        topic.with_builds(builds)
    };

    // A notification on a phone can show only this line, so it must not read as all clear.
    let warning = if builds.still_missing.is_empty() { "" } else { ". Other builds are still missing" };
    truncate(&fit(&title), TITLE_CHARS_MAX - warning.len()) + warning
}

impl<'a> Topic<'a> {
    fn of_alert(alert: &'a Alert, cause: Cause) -> Self {
        Self { kind: Kind::parse(&alert.kind), name: &alert.name, cause, details: &alert.details, members: Vec::new() }
    }

    fn with_builds(&self, builds: &PageBuilds) -> String {
        missing_builds::title(builds, self.members.len()).unwrap_or_else(|| self.title())
    }

    fn title(&self) -> String {
        let has_name = !self.name.is_empty() && subject_id(self.name).is_none();
        match self.kind {
            Some(kind) if has_name => format!("{}: {}{}", self.headline(kind), self.place(kind), self.reason(kind)),
            // Only the details say which disk, token or job it is.
            _ if !self.details.is_empty() => capitalized(&without_ids(split_lead(self.details).0)),
            Some(kind) => self.headline(kind).to_owned(),
            None => "An unknown problem".to_owned(),
        }
    }

    fn headline(&self, kind: Kind) -> &'static str {
        match (kind, self.cause) {
            (Kind::ForgeRejected, Cause::CredentialsExpiring) => "A forge's token is about to expire",
            (Kind::DatabaseAway, Cause::DatabaseCopy) => "The database may be a copy, so no webhook is sent",
            _ => kind.headline(),
        }
    }

    fn place(&self, kind: Kind) -> String {
        let noun = match kind.subject_type() {
            _ if matches!(kind, Kind::RecoveryFailing | Kind::HooksLost) => "forge ",
            Some(SubjectType::Endpoint) => "endpoint ",
            Some(SubjectType::Forge) => "forge ",
            Some(SubjectType::Repository) | None => "",
        };
        let mut place = format!("{noun}{}", truncate(self.name, NAME_CHARS_MAX));

        let others = self.members.iter().filter(|member| !member.is_empty() && **member != self.name);
        let others = Vec::from_iter(others.map(|member| truncate(member, NAME_CHARS_MAX)));
        if !others.is_empty() {
            place += &format!(", {}", without_ids(&list(&others, 1)));
        }
        place
    }

    fn reason(&self, kind: Kind) -> String {
        let is_in_headline = kind == Kind::BuildMissing || self.headline(kind) != kind.headline();
        match self.cause.describe() {
            Some(cause) if !is_in_headline => format!(" ({cause})"),
            _ => String::new(),
        }
    }
}

fn without_ids(text: &str) -> String {
    let is_id = |word: &&str| subject_id(word.trim_start_matches('(')).is_some();
    Vec::from_iter(text.split(' ').filter(|word| !is_id(word))).join(" ")
}

/// One line within the limit.
fn fit(title: &str) -> String {
    truncate(&title.replace(char::is_control, " "), TITLE_CHARS_MAX)
}
