//! The messages about builds.

use uuid::Uuid;

use super::{chat_text, minute, page, resolved, with_dashboard};
use crate::model::alerts::builds::MissCause::{Conflict, Unreported};
use crate::model::alerts::builds::{
    AlertedBuild, BuildLinks, BuildOutcome, BuildResult, EarlierBuild, MissCause, MissDiagnosis, MissingRef, PageBuilds,
};
use crate::model::alerts::message::{Origin, ended_builds, missing_builds};
use crate::model::alerts::problem::page::PageMessage;
use crate::model::builds::ExpectationState::{Dismissed, Finished, Running};
use crate::model::builds::pull_request::number_in;
use crate::model::builds::rescue::RescueObstacle;
use crate::model::builds::status::{CommitStatus, StartFailure, StatusState};
use crate::model::builds::{CiKind, Ending, ExpectationState};
use crate::model::outcome::missed::{CiResponse, WebhookOutcome};

const COMMIT: &str = "434ed2c0a1b2";
const MAIN: &str = "refs/heads/main";
const PULL_REQUEST: &str = "refs/pull/2/head";
const RUN_URL: &str = "https://ci.example.com/7";

fn build(repository: &str, ref_name: &str) -> AlertedBuild {
    let home = format!("https://git.example.com/{repository}");
    let pull_request = number_in(ref_name).map(|number| format!("{home}/pulls/{number}"));
    AlertedBuild {
        event_id: Uuid::from_u128(0x9c41_d07e << 96),
        delivery_id: Uuid::from_u128(0x5b3a_1f6e << 96),
        endpoint: "ci".into(),
        repository: repository.into(),
        ref_name: ref_name.into(),
        commit: COMMIT.into(),
        title: Some("Retry failed payments".into()),
        author: Some("AUTHOR".into()),
        pushed_at: minute(0),
        links: BuildLinks {
            commit: Some(format!("{home}/commit/{COMMIT}")),
            pull_request,
            webhooks: Some(format!("{home}/settings/hooks")),
            ..BuildLinks::default()
        },
        ..AlertedBuild::default()
    }
}

/// The facts at an endpoint that only alerts, and whose CI server has built the ref before.
fn diagnosis(cause: MissCause) -> MissDiagnosis {
    MissDiagnosis {
        cause,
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

fn status(state: StatusState, sha: &str, minutes: i64) -> CommitStatus {
    CommitStatus {
        status_id: 1,
        sha: sha.into(),
        state,
        context: "ci/test".into(),
        description: None,
        target_url: None,
        creator: String::new(),
        created_at: minute(minutes),
    }
}

fn diagnosed(mut build: AlertedBuild, diagnosis: &MissDiagnosis) -> AlertedBuild {
    if diagnosis.cause == MissCause::Stuck {
        build.result = BuildResult::Stuck;
        build.set_status(&status(StatusState::Pending, COMMIT, -55), Some(RUN_URL.into()));
    } else if let MissCause::StartFailure(_) = diagnosis.cause {
        build.set_status(&status(StatusState::Failure, COMMIT, 0), Some(RUN_URL.into()));
    }
    build.explanation = missing_builds::paragraph(&missing_builds::explanation(&build, diagnosis));
    build
}

fn message(builds: Vec<AlertedBuild>) -> PageMessage {
    let mut members = Vec::from_iter(builds.iter().map(|build| build.repository.clone()));
    members.dedup();
    PageMessage { members, builds: PageBuilds::new(builds), ..page("build_missing", "ci", "") }
}

fn outcome(state: ExpectationState, status: Option<CommitStatus>) -> BuildOutcome {
    BuildOutcome { state, status, link: Some(RUN_URL.into()), ending: None, is_learned: false }
}

/// The name and the text of each.
pub(super) fn snapshots() -> Vec<(String, String)> {
    let lost = message(vec![diagnosed(build("acme/api", MAIN), &diagnosis(Unreported))]);
    let mut sections = vec![("a lost push, with a dashboard".to_owned(), chat_text(&lost, &with_dashboard()))];
    for (name, message) in causes().into_iter().chain(outages()).chain(ends()) {
        sections.push((name.to_owned(), chat_text(&message, &Origin::default())));
    }
    sections
}

fn causes() -> Vec<(&'static str, PageMessage)> {
    let lost = || diagnosis(Unreported);
    let in_actions = || MissDiagnosis { ci: CiKind::Actions, ..lost() };
    let response = CiResponse { status: 202, excerpt: "no job matched".into(), is_to_rescue: false };
    let withheld = WebhookOutcome::Withheld(Some(RescueObstacle::OtherCommitBuilt));
    let unmatched = diagnosis(MissCause::UnmatchedContexts(vec!["lint".into()]));
    let cases = [
        ("a lost push", MAIN, lost()),
        ("a lost push, in Actions", MAIN, in_actions()),
        ("a lost pull request, in Actions", PULL_REQUEST, in_actions()),
        ("a lost tag", "refs/tags/v1.4", diagnosis(MissCause::OtherRefBuilt)),
        ("a first tag", "refs/tags/v1.0", MissDiagnosis { precedent: None, ..diagnosis(MissCause::OtherRefBuilt) }),
        ("a lost pipeline", MAIN, MissDiagnosis { ci: CiKind::Pipelines, ..lost() }),
        ("a hung build", MAIN, diagnosis(MissCause::Stuck)),
        ("a run that could not start", MAIN, diagnosis(MissCause::StartFailure(StartFailure::InvalidFile))),
        ("a conflict", PULL_REQUEST, diagnosis(Conflict)),
        ("an edited trigger", MAIN, diagnosis(MissCause::Untriggered)),
        ("a push by a workflow", MAIN, diagnosis(MissCause::WorkflowToken("github-actions[bot]".into()))),
        ("only a review bot", MAIN, diagnosis(MissCause::UnrecognizedContexts(vec!["Review".into()]))),
        ("a wrong glob", MAIN, MissDiagnosis { precedent: None, ..unmatched }),
        ("an accepted webhook", MAIN, MissDiagnosis { webhook: WebhookOutcome::Delivered(Some(response)), ..lost() }),
        ("a refused rescue", MAIN, MissDiagnosis { webhook: withheld, has_url: true, ..lost() }),
        ("a push that has a newer one", MAIN, MissDiagnosis { is_outdated: true, ..lost() }),
        ("an older release", "refs/tags/v1.2", MissDiagnosis { has_higher_tag: true, has_url: true, ..lost() }),
    ];
    let of_case = |(name, ref_name, facts)| (name, message(vec![diagnosed(build("acme/api", ref_name), &facts)]));
    cases.into_iter().map(of_case).collect()
}

fn outages() -> Vec<(&'static str, PageMessage)> {
    let outage = |cause: MissCause| {
        let places = [("acme/api", MAIN), ("acme/search", MAIN), ("acme/web", PULL_REQUEST)];
        let facts = diagnosis(cause);
        message(places.map(|(repository, ref_name)| diagnosed(build(repository, ref_name), &facts)).into())
    };
    vec![("an outage", outage(Unreported)), ("an outage of the runners", outage(MissCause::Stuck))]
}

fn ends() -> Vec<(&'static str, PageMessage)> {
    let with = |state, sha| outcome(Finished, Some(status(state, sha, 6)));
    let cases = [
        ("started late", outcome(Running, Some(status(StatusState::Pending, COMMIT, 6)))),
        ("passed", with(StatusState::Success, COMMIT)),
        ("failed", with(StatusState::Failure, COMMIT)),
        ("covered", with(StatusState::Success, "50bcd00e")),
        ("dismissed", outcome(Dismissed, None)),
        ("learned", BuildOutcome { is_learned: true, ..outcome(Dismissed, None) }),
        ("deleted", BuildOutcome { ending: Some(Ending::RefDeleted), ..outcome(Dismissed, None) }),
    ];
    let ended = cases.map(|(name, outcome)| (name, ended_builds::with_outcome(&build("acme/api", MAIN), &outcome)));
    let ended = Vec::from_iter(ended.into_iter().map(|(name, build)| (name, build.unwrap())));

    let mut beside_loss = message(vec![ended[2].1.clone()]);
    let refunds = MissingRef { repository: "acme/api".into(), ref_name: "refs/heads/refunds".into() };
    beside_loss.builds.still_missing = vec![refunds];
    let several = message(Vec::from_iter(ended[1..5].iter().map(|(_, build)| build.clone())));

    let mut messages = Vec::from_iter(ended.into_iter().map(|(name, build)| (name, message(vec![build]))));
    messages.extend([("failed, beside another loss", beside_loss), ("the end of an outage", several)]);
    messages.into_iter().map(|(name, message)| (name, resolved(message))).collect()
}

#[test]
fn the_longest_names_stay_within_the_limits_and_keep_the_author() {
    let long = |number: usize| AlertedBuild {
        title: Some("@channel ".repeat(50)),
        ..diagnosed(build(&format!("{number}{}", "r".repeat(200)), &"b".repeat(300)), &diagnosis(Unreported))
    };
    let one = chat_text(&message(vec![long(0)]), &with_dashboard());
    assert!(one.lines().next().unwrap().ends_with("…\" by AUTHOR") && !one.contains("@channel"), "{one}");

    let many = chat_text(&message((0..30).map(long).collect()), &with_dashboard());
    assert!(many.starts_with("30 builds are missing in 30 repositories") && many.ends_with("|Details>"), "{many}");
}

#[test]
fn shared_advice_is_given_once_and_a_quotation_stays_whole() {
    let rejected = |number: u128, excerpt: &str| {
        let response = CiResponse { status: 202, excerpt: excerpt.into(), is_to_rescue: false };
        let facts = MissDiagnosis { webhook: WebhookOutcome::Delivered(Some(response)), ..diagnosis(Unreported) };
        let lost = build(&format!("acme/{number}"), MAIN);
        diagnosed(AlertedBuild { delivery_id: Uuid::from_u128(number << 96), ..lost }, &facts)
    };
    let builds = vec![rejected(1, "Ignored. No job"), rejected(2, "Ignored. No branch")];
    let text = chat_text(&message(builds), &Origin::default());

    assert_eq!(text.matches("ci/test has built this branch before.").count(), 1, "{text}");
    assert!(
        text.contains("HTTP 202: \"Ignored. No job\". Correct") && text.contains("redeliver 00000001 --new-id\n"),
        "{text}"
    );
    assert!(
        text.contains("HTTP 202: \"Ignored. No branch\"") && text.ends_with("redeliver 00000002 --new-id"),
        "{text}"
    );
}
