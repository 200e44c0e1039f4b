//! The statuses of previews, bots and other bystanders, beside those of a CI server or without one.

use super::timeline::{Timeline, check, row};
use crate::model::builds::ExpectationState::{Expected, Finished, Missing, Running};
use crate::model::builds::UpdateClass::{BranchWithPullRequest, OrdinaryBranch, PullRequest};
use crate::model::builds::UpdateKind::Reset;
use crate::model::builds::demand::Demand;
use crate::model::builds::facts::reporter::is_github_workflow;
use crate::model::builds::precedent::Precedents;
use crate::model::builds::status::StatusState::{Failure, Pending, Success};
use crate::model::builds::status::{StartFailure, Trigger};
use crate::model::builds::usual::usual_ci::UsualCi;

fn with_ci(name: &'static str) -> Timeline {
    row(name).with_precedents(&[PullRequest]).result_within(3600)
}

fn without_ci(name: &'static str) -> Timeline {
    row(name).with_precedents(&[]).result_within(3600)
}

#[test]
fn beside_passed_tests_only_a_job_of_the_ci_server_can_hang() {
    let pending = |context| with_ci(context).status(10, "a", "test", Success).status(10, "a", context, Pending);
    check([
        pending("renovate/stability-days").expect(3600, Finished),
        pending("atlantis/apply").expect(3600, Finished),
        pending("netlify/site/deploy-preview").expect(3600, Finished),
        pending("ci/circleci: preview").expect(3600, Missing),
        pending("Site / preview (push)").expect(3600, Missing),
        pending("preview").started_by(Trigger::Push).expect(3600, Missing),
    ]);

    let held = pending("ci/circleci: deploy/approve").described("Your job is on hold on CircleCI!");
    assert!(held.labeled().coverage(&held.update.target).awaits_approval);
}

#[test]
fn a_preview_is_the_build_only_if_it_is_selected_or_there_is_no_ci_server() {
    let previewed = |timeline: Timeline| timeline.status(10, "a", "Vercel", Success);
    check([
        previewed(with_ci("the tests are lost")).expect(300, Missing),
        previewed(with_ci("the glob selects it").glob("vercel*")).expect(300, Finished),
        previewed(row("all builds are expected")).expect(300, Finished),
        previewed(without_ci("no CI server")).expect(300, Finished),
        without_ci("a bot starts no build").status(10, "a", "renovate/stability-days", Pending).expect(10, Expected),
        without_ci("the CI server becomes known during the preview")
            .status(10, "a", "Vercel", Pending)
            .expect(10, Running)
            .with_precedents(&[PullRequest])
            .expect(20, Expected),
    ]);
}

#[test]
fn a_status_that_is_ignored_is_no_precedent() {
    for (of_branch, of_pull_request, glob, expects_branches) in [
        ("vercel", "test", "*", false),
        ("vercel", "test", "vercel", true),
        ("vercel", "license/cla", "*", true),
        ("renovate/stability-days", "license/cla", "*", false),
        ("ci/preview", "test", "*", true),
        ("aws codebuild eu-west-1 (cla-service)", "test", "*", true),
        ("cla-service/test", "license/cla", "*", true),
        ("build (renovate-runner)", "wip", "*", true),
        ("security/snyk (acme)", "dco", "*", false),
        ("google cla", "rule: merge (mergify)", "*", false),
    ] {
        let all = Precedents([(OrdinaryBranch, of_branch.into()), (PullRequest, of_pull_request.into())].into());
        assert_eq!(all.matching(glob).has(&OrdinaryBranch), expects_branches, "{of_branch}, {of_pull_request}, {glob}");
    }
}

#[test]
fn an_auxiliary_status_fails_a_build_but_does_not_prove_it() {
    let tested = |context| with_ci(context).status(10, "a", "test", Success).status(20, "a", context, Failure);
    check([
        tested("security/snyk").expect_status("a", Failure),
        tested("e2e-preview").expect_status("a", Failure),
        tested("Vercel").status(30, "a", "Vercel", Success).expect_status("a", Success),
        with_ci("it fails alone").status(10, "a", "security/snyk", Failure).expect(300, Missing),
        without_ci("a CI server has a bot's word").status(10, "a", "cla-service/test", Success).expect(300, Finished),
    ]);
}

#[test]
fn a_bystander_that_fails_does_not_end_the_wait_for_a_later_push() {
    let covered =
        with_ci("").push(5, "b").status(10, "b", "ci/test", Pending).status(10, "b", "security/snyk", Failure);
    check([covered.expect(10, Running).expect_status("b", Failure).expect(3600, Missing)]);
}

#[test]
fn beside_a_usual_ci_server_nothing_else_proves_a_build() {
    let passed = |context| with_ci(context).with_usual_ci().status(10, "a", context, Success);
    let labeled = with_ci("a labeler").pull_request(false).with_usual_ci().status(10, "a", "label", Success);
    check([
        passed("Review").expect(300, Missing),
        passed("CodeQL").run("app github-advanced-security", 1, 5).expect(300, Missing),
        passed("Label / label (pull_request_target)").expect(300, Missing),
        passed("Assistant / answer (pull_request_review)").expect(300, Missing),
        labeled.started_by(Trigger::PullRequest).origin(|origin| origin.is_incidental = true).expect(300, Missing),
        passed("Review").push(20, "b").status(30, "b", "Review", Success).expect(300, Missing),
        passed("Review").status(10, "a", "test", Success).started_by(Trigger::Push).of("other").expect(300, Missing),
        passed("test").started_by(Trigger::Push).expect(300, Finished),
        passed("test").run("app circleci-checks", 1, 5).expect(300, Finished),
        passed("test").run("app ci-jenkins-acme", 1, 5).expect(300, Finished),
        passed("test").run("app acme-buildkite", 1, 5).expect(300, Finished),
        passed("Screenshots").run("app argos-ci", 1, 5).expect(300, Missing),
        passed("Review").run("app bobjenkins-review", 1, 5).expect(300, Missing),
        passed("buildkite/app").expect(300, Finished),
        passed("Review").glob("rev*").expect(300, Finished),
        with_ci("no CI server is usual").status(10, "a", "Review", Success).expect(300, Finished),
        // An unknown context may be the real CI server.
        passed("ci/lint").status(10, "a", "test", Pending).expect(300, Running),
        passed("ci/lint").status(10, "a", "test", Failure).expect_status("a", Failure),
        with_ci("the CI server becomes usual")
            .status(10, "a", "Review", Success)
            .expect(10, Finished)
            .with_usual_ci()
            .expect(20, Expected),
    ]);
}

#[test]
fn a_bystander_stands_where_its_status_would_have_been_the_build() {
    let usual = |name| with_ci(name).with_usual_ci();
    let rollback = usual("").kind(Reset).forced().also_pushed(-900, "topic");
    for (name, timeline, expected) in [
        ("the head", usual("").status(10, "a", "tests", Failure), Some("a")),
        ("a later push", usual("").push(5, "b").status(10, "b", "tests", Failure), Some("b")),
        (
            "the last commit that passes the filters",
            usual("").demanding(Demand::Build { earlier_commit: Some("z".into()) }).status(10, "z", "tests", Failure),
            Some("z"),
        ),
        ("the old build of a rollback", rollback.status(-800, "a", "tests", Success), None),
    ] {
        let labeled = timeline.labeled();
        let push = &timeline.update.target;
        assert_eq!(labeled.coverage(push).bystander.map(|status| status.sha.as_str()), expected, "{name}");
        assert_eq!(labeled.unrecognized_contexts(push), Vec::from_iter(expected.map(|_| "tests")), "{name}");
    }
}

#[test]
fn a_run_that_executed_nothing_has_not_started() {
    let broken = |timeline: Timeline| {
        timeline.status(10, "a", "ci", Failure).origin(|origin| origin.start_failure = Some(StartFailure::Startup))
    };
    check([
        broken(row("all builds are expected")).expect(300, Missing),
        broken(with_ci("usual builds are expected")).expect(300, Missing),
        broken(row("another workflow has run")).status(20, "a", "lint", Success).expect_status("a", Failure),
    ]);
}

#[test]
fn a_bystander_is_no_precedent_where_a_ci_server_is_usual() {
    let documentation = PullRequest.documentation();
    let classes = [documentation.clone(), BranchWithPullRequest, OrdinaryBranch];
    let all = Precedents(classes.iter().map(|class| (class.clone(), "review".into())).collect());
    let mut usual_ci = UsualCi {
        classes: [PullRequest.to_key()].into(),
        unrecognized: ["review".into()].into(),
        ..UsualCi::default()
    };
    assert_eq!(usual_ci.own_precedents(all.clone()).0, [(OrdinaryBranch, "review".into())].into());

    usual_ci.accepted.insert("review".into());
    assert!(usual_ci.own_precedents(all).has(&documentation));
}

#[test]
fn a_name_in_actions_is_only_a_name() {
    let report = |timeline: Timeline| timeline.labeled().facts.statuses["a"][0].clone();
    for name in ["label (pull_request_target)", "deploy (manual)", "docker/tag/latest"] {
        let job = report(row("").status(10, "a", name, Success).run("workflow 1 for a ref", 1, 5));
        assert!(job.trigger().is_none() && job.is_recognized(), "{name}");
    }
    for name in ["Workflow checks", "Workflow 2"] {
        let workflow = report(row("").status(10, "a", &format!("{name} / test (push)"), Success)).workflow();
        assert!(workflow.name == name && !is_github_workflow(&workflow.id), "{workflow:?}");
    }
}
