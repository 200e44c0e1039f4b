//! Plays missing builds against the planner, the follow-ups and the renderers. `stories` writes down what a chat reads,
//! and `properties` generates losses.

mod properties;
mod stories;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use surehook_core::model::alerts::builds::{
    AlertedBuild, BuildLinks, BuildOutcome, BuildResult, EarlierBuild, MissCause, MissDiagnosis, MissingRef,
};
use surehook_core::model::alerts::message::{Origin, ended_builds, missing_builds, render, render_follow_up, slack};
use surehook_core::model::alerts::problem::page::{Page, PageMessage, PageNumbers};
use surehook_core::model::alerts::problem::scopes::{Dependencies, Scopes};
use surehook_core::model::alerts::problem::{Cause, Kind, Member, OpenProblem, Problem, RefClass};
use surehook_core::model::builds::pull_request::number_in;
use surehook_core::model::builds::status::{CommitStatus, StatusState};
use surehook_core::model::builds::{CiKind, ExpectationState};
use surehook_core::model::outcome::missed::WebhookOutcome;
use uuid::Uuid;

use super::reported::ReportedBuilds;
use crate::alerts::planner::{self, FLAPPING_QUIET, Facts, HISTORY};

/// The health check lists no more builds, but at least one of each endpoint.
const LISTED_MAX: usize = 50;

/// The builds, and what the store keeps between two checks. All endpoints are on one host, so they share pages.
#[derive(Default)]
struct World {
    now: Timestamp,
    /// As they were when they went missing, oldest first.
    builds: Vec<AlertedBuild>,
    /// By event.
    outcomes: BTreeMap<Uuid, BuildOutcome>,
    pages: Vec<Page>,
    numbers: PageNumbers,
    mute: Vec<String>,
}

/// One event about alerts.
struct Sent {
    body: Value,
    /// `None` if the chat does not get it.
    text: Option<String>,
}

fn id(name: &str) -> Uuid {
    Uuid::new_v5(&Uuid::nil(), name.as_bytes())
}

/// The facts at an endpoint that only alerts, and whose CI server has built the ref before.
fn lost_webhook() -> MissDiagnosis {
    MissDiagnosis {
        cause: MissCause::Unreported,
        webhook: WebhookOutcome::NeverSent,
        ci: CiKind::External,
        deliveries_page: Some("Recent Deliveries"),
        precedent: Some(EarlierBuild { context: Some("ci/test".into()), is_of_same_ref: true }),
        is_outdated: false,
        has_higher_tag: false,
        has_url: false,
        can_be_remembered: true,
        notes: Vec::new(),
    }
}

impl World {
    fn new() -> Self {
        Self { now: "2027-01-15T10:22:00Z".parse().unwrap(), ..Self::default() }
    }

    /// Adds a build that has just missed a deadline of five minutes. Returns its event.
    fn lose(&mut self, [endpoint, repository, ref_name, commit]: [&str; 4], diagnosis: &MissDiagnosis) -> Uuid {
        let home = format!("https://git.example.com/{repository}");
        let pull_request = number_in(ref_name).map(|number| format!("{home}/pulls/{number}"));
        let [title, author] = if pull_request.is_some() { ["Refunds", "login"] } else { ["Retry payments", "AUTHOR"] };

        let event_id = id(&self.builds.len().to_string());
        let mut build = AlertedBuild {
            event_id,
            delivery_id: event_id,
            endpoint_id: id(endpoint),
            endpoint: endpoint.into(),
            repository_id: id(repository),
            repository: repository.into(),
            ref_name: ref_name.into(),
            commit: commit.into(),
            title: Some(title.into()),
            author: Some(author.into()),
            pushed_at: self.now - SignedDuration::from_mins(5),
            links: BuildLinks {
                commit: Some(format!("{home}/commit/{commit}")),
                pull_request,
                webhooks: Some(format!("{home}/settings/hooks")),
                ..BuildLinks::default()
            },
            ..AlertedBuild::default()
        };
        build.explanation = missing_builds::paragraph(&missing_builds::explanation(&build, diagnosis));
        self.builds.push(build);
        event_id
    }

    /// The CI server reports on a build.
    fn report(&mut self, event_id: Uuid, state: StatusState) {
        let build = self.builds.iter().find(|build| build.event_id == event_id).unwrap();
        let status = CommitStatus {
            status_id: 1,
            sha: build.commit.clone(),
            state,
            context: "ci/test".into(),
            description: None,
            target_url: None,
            creator: String::new(),
            created_at: self.now,
        };
        let state = if state == StatusState::Pending { ExpectationState::Running } else { ExpectationState::Finished };
        let link = Some("https://ci.example.com/7".into());
        self.outcomes
            .insert(event_id, BuildOutcome { state, status: Some(status), link, ending: None, is_learned: false });
    }

    fn missing(&self) -> impl DoubleEndedIterator<Item = &AlertedBuild> {
        self.builds.iter().filter(|build| !self.outcomes.contains_key(&build.event_id))
    }

    /// As the health check finds them.
    fn problems(&self) -> Vec<OpenProblem> {
        let mut by_endpoint: BTreeMap<&str, Vec<Member>> = BTreeMap::new();
        for build in self.missing().rev() {
            let members = by_endpoint.entry(&build.endpoint).or_default();
            if members.iter().all(|member| member.name != build.repository) {
                let member = Member::new(build.repository_id, &build.repository);
                members.push(Member { cause: Cause::NoStatus, refs: Some(RefClass::Other), ..member });
            }
            let member = members.iter_mut().find(|member| member.name == build.repository).unwrap();
            member.failures += 1;
            member.builds.push(build.clone());
        }

        let listed_max = (LISTED_MAX / by_endpoint.len().max(1)).max(1);
        let mut problems = Vec::new();
        for (endpoint, mut members) in by_endpoint {
            let per_member = (listed_max / members.len()).max(1);
            for (position, member) in members.iter_mut().enumerate() {
                member.builds.truncate(if position < listed_max { per_member } else { 0 });
            }
            let problem = Problem::new(Kind::BuildMissing, id(endpoint), endpoint, "builds are missing");
            problems.push(OpenProblem::unstored(problem.with_members(members), self.now));
        }
        problems
    }

    /// One check of the monitor, with the steps of [`super::update`].
    fn check(&mut self) -> Vec<Sent> {
        let now = self.now;
        self.pages.retain(|page| page.message.alert.resolved_at.is_none_or(|at| now < at + HISTORY));
        let problems = self.problems();
        let host = Dependencies { host: Some("ci.example.com".into()), ..Dependencies::default() };
        let scopes = Scopes(self.builds.iter().map(|build| (build.endpoint_id, host.clone())).collect());
        let (numbers, mute) = (&self.numbers.clone(), &self.mute.clone());
        let facts = Facts { problems: &problems, scopes: &scopes, numbers, mute, quiet: FLAPPING_QUIET, now };

        let mut plan = planner::plan(facts, &self.pages);
        let mut reported = ReportedBuilds::new(facts, self.pages.clone(), &plan);
        for page in plan.opened.iter().chain(&plan.changed).chain(&plan.resolved) {
            self.store(page);
        }

        let with_outcome =
            |build: &AlertedBuild| ended_builds::with_outcome(build, self.outcomes.get(&build.event_id)?);
        let ended = Vec::from_iter(reported.possibly_ended(&plan).into_iter().filter_map(with_outcome));
        let follow_up = reported.report(&mut plan, &ended);
        for changed in reported.changed_pages() {
            let page = self.pages.iter_mut().find(|page| page.id() == changed.id()).unwrap();
            page.message.builds = serde_json::from_value(serde_json::json!(changed.message.builds)).unwrap();
        }

        let origin = Origin::default();
        let pages = plan.opened.into_iter().chain(plan.resolved);
        let mut bodies = Vec::from_iter(pages.map(|page| render(&self.with_still_missing(page), &origin).native));
        bodies.extend(follow_up.map(|page| render_follow_up(&self.with_still_missing(page), &origin)));
        let sent = |body: Value| Sent { text: (!slack::is_left_to_follow_up(&body)).then(|| slack::text(&body)), body };
        bodies.iter().map(|body| sent(serde_json::from_slice(body).unwrap())).collect()
    }

    fn store(&mut self, page: &Page) {
        self.numbers.record(page.kind.name(), &page.message.alert.subject, page.number);
        match self.pages.iter_mut().find(|stored| stored.id() == page.id()) {
            Some(stored) => stored.clone_from(page),
            None => self.pages.push(page.clone()),
        }
    }

    fn with_still_missing(&self, page: Page) -> PageMessage {
        let mut message = page.message;
        let ended = message.builds.listed.iter().filter(|build| build.result != BuildResult::Missing);
        let repositories = BTreeSet::from_iter(ended.map(|build| build.repository.clone()));
        for build in self.missing().filter(|build| repositories.contains(&build.repository)) {
            let (repository, ref_name) = (build.repository.clone(), build.ref_name.clone());
            message.builds.still_missing.push(MissingRef { repository, ref_name });
        }
        message
    }
}
