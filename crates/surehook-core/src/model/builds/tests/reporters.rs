//! The statuses of previews and bots, beside those of a CI server or without one.

use super::timeline::{Timeline, check, row};
use crate::model::builds::ExpectationState::{Expected, Finished, Missing, Running};
use crate::model::builds::UpdateClass::{OrdinaryBranch, PullRequest};
use crate::model::builds::precedent::Precedents;
use crate::model::builds::status::StatusState::{Pending, Success};
use crate::model::builds::status::Trigger;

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
    assert!(held.reports().coverage(&held.update.target).awaits_approval);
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
    ] {
        let all = Precedents([(OrdinaryBranch, of_branch.into()), (PullRequest, of_pull_request.into())].into());
        assert_eq!(all.matching(glob).has(&OrdinaryBranch), expects_branches, "{of_branch}, {of_pull_request}, {glob}");
    }
}
