//! What speaks against the rescue of an update that has no build. The endpoint's glob is `ci/push/*`.

use super::timeline::{Timeline, check, row};
use crate::model::builds::rescue::RescueObstacle::{
    MayBeBuilt, MayBeFromBuild, OtherCommitBuilt, Outdated, Unreadable,
};
use crate::model::builds::status::StatusState::{Pending, Success};

const PUSH: &str = "ci/push/deploy";
const MANUAL: &str = "ci/manual/deploy";
const MAIN: &str = "refs/heads/main";

/// Before the update, `main` had the commit `z`, which was built.
fn lost(name: &'static str) -> Timeline {
    row(name)
        .glob("ci/push/*")
        .last_polled_at(-60)
        .neighbor(-900, MAIN, "z")
        .status(-890, "z", PUSH, Success)
        .link("https://ci.test/1")
}

#[test]
fn any_build_of_the_ci_server_that_may_be_the_updates_prevents_a_rescue() {
    let reported = |name, context| lost(name).status(10, "a", context, Success);
    check([
        lost("nothing has happened").expect_obstacle(None),
        reported("a build that is only assumed to be another branch's", PUSH).expect_obstacle(Some(MayBeBuilt)),
        reported("one that the forge gives to another branch", PUSH).of("topic").expect_obstacle(None),
        lost("one from before the push can have happened").status(-61, "a", PUSH, Success).expect_obstacle(None),
        lost("one since the last poll").status(-59, "a", PUSH, Success).expect_obstacle(Some(MayBeBuilt)),
        reported("a manual run outside the glob", MANUAL).expect_obstacle(Some(MayBeBuilt)),
        reported("another job of the server", "by-hand").link("https://ci.test/2").expect_obstacle(Some(MayBeBuilt)),
        reported("an unrelated service", "ci/preview").link("https://preview.test/2").expect_obstacle(None),
        reported("an unrelated service without a link", "licence").expect_obstacle(None),
        reported("the build of a pull request", "ci/pr/test").expect_obstacle(None),
        lost("a build of an earlier push in the same event")
            .combining("inner")
            .status(-30, "inner", PUSH, Success)
            .expect_obstacle(Some(MayBeBuilt)),
        reported("the rescue of another ref", PUSH).after_sibling_rescue(5).expect_obstacle(None),
        reported("a manual run after that", MANUAL).after_sibling_rescue(5).expect_obstacle(Some(MayBeBuilt)),
    ]);
}

#[test]
fn unreadable_results_prevent_a_rescue_unless_the_ci_server_reports_elsewhere() {
    check([
        row("it has never been seen").partly_unreadable().expect_obstacle(Some(Unreadable)),
        lost("it reports check runs").run("app", 1, -895).partly_unreadable().expect_obstacle(Some(Unreadable)),
        lost("it reports plain statuses").partly_unreadable().expect_obstacle(None),
    ]);
}

#[test]
fn a_rollback_prevents_a_rescue_and_the_build_of_the_previous_push_does_not() {
    let busy = |name| lost(name).neighbor(-70, MAIN, "y").status(-65, "y", PUSH, Pending);
    check([
        lost("a rerun").status(10, "z", PUSH, Pending).expect_obstacle(Some(OtherCommitBuilt)),
        lost("another job").status(10, "z", "ci/rollback", Success).expect_obstacle(Some(OtherCommitBuilt)),
        lost("a rerun before the push").status(-100, "z", PUSH, Success).expect_obstacle(None),
        lost("a tag's build").status(10, "z", "ci/tag/release", Success).expect_obstacle(None),
        busy("the previous build ends").status(10, "y", PUSH, Success).expect_obstacle(None),
        busy("it starts a further stage").status(10, "y", "ci/push/verify", Pending).expect_obstacle(None),
        busy("it leaves a queue").link("queue/7").status(10, "y", PUSH, Pending).link("build/2").expect_obstacle(None),
        busy("a restart beside it")
            .link("build/2")
            .status(10, "y", PUSH, Pending)
            .link("build/3")
            .expect_obstacle(Some(OtherCommitBuilt)),
        busy("a manual run beside it").status(10, "y", MANUAL, Pending).expect_obstacle(Some(OtherCommitBuilt)),
        lost("a later push that needs no build").neighbor(20, MAIN, "b").expect_obstacle(None),
        lost("but was run by hand")
            .neighbor(20, MAIN, "b")
            .status(30, "b", MANUAL, Success)
            .expect_obstacle(Some(OtherCommitBuilt)),
        lost("or has discarded the commit").neighbor(20, MAIN, "b").by_force().expect_obstacle(Some(Outdated)),
    ]);
}

#[test]
fn a_tag_is_not_rescued_after_a_later_one_was_built() {
    let beside = |name, seconds, tag: &str| row(name).tag().neighbor(seconds, &format!("refs/tags/{tag}"), "b");
    check([
        beside("a later tag", 20, "v0").expect_obstacle(None),
        beside("that is built", 20, "v0").status(30, "b", "ci", Success).expect_obstacle(Some(OtherCommitBuilt)),
        beside("another family", 20, "docs-1").expect_obstacle(None),
        beside("unless it is built", 20, "docs-1")
            .status(30, "b", "ci", Success)
            .expect_obstacle(Some(OtherCommitBuilt)),
    ]);
}

#[test]
fn a_polled_push_that_follows_a_build_needs_a_precedent_for_its_author() {
    let after_build = |name| lost(name).neighbor(-200, MAIN, "y").status(-70, "y", PUSH, Success);
    let earlier = |name, context, is_tagged| {
        after_build(name).by_author_of(&["x"], is_tagged).status(-9000, "x", context, Success)
    };
    check([
        after_build("a bot's first push").by_author_of(&[], false).expect_obstacle(Some(MayBeFromBuild)),
        after_build("its second").by_author_of(&["x"], false).expect_obstacle(Some(MayBeFromBuild)),
        after_build("the forge's webhook names the pusher").expect_obstacle(None),
        lost("a newcomer's push long after the last build").by_author_of(&[], false).expect_obstacle(None),
        earlier("a teammate", PUSH, false).expect_obstacle(None),
        earlier("also at a tagged commit", PUSH, true).expect_obstacle(None),
        earlier("a manual run is no precedent", MANUAL, false).expect_obstacle(Some(MayBeFromBuild)),
        earlier("nor is a build that may be the tag's", "ci/build", true).expect_obstacle(Some(MayBeFromBuild)),
    ]);
}
