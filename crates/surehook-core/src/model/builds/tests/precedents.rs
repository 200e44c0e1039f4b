//! Which builds are precedents for which updates, and what a precedent changes.

use jiff::Timestamp;
use uuid::Uuid;

use super::timeline::{at, check, commit, row};
use crate::model::builds::ExpectationState::{Finished, Missing};
use crate::model::builds::UpdateKind::Reset;
use crate::model::builds::excuses::Excuses;
use crate::model::builds::keys::UpdateKeys;
use crate::model::builds::precedent::{BuildCause, Precedents};
use crate::model::builds::status::StatusState::{Failure, Success};
use crate::model::builds::status::{StartFailure, Trigger};
use crate::model::builds::verdict::Precedent;
use crate::model::builds::{Update, UpdateClass};
use crate::model::pushes::payload::{Commit, PushEvent};

const MAIN: &str = "heads/main";
const TOPIC: &str = "heads/topic";
const TAG: &str = "tags/v1";
const PULL: &str = "pull/1/head";
const PAIR: &str = "pair";

fn class(name: &str) -> UpdateClass {
    if name == PAIR {
        return UpdateClass::BranchWithPullRequest;
    }
    UpdateClass::of(&format!("refs/{name}"), Some("edge"))
}

#[test]
fn a_precedent_extends_only_to_similar_refs() {
    for (built, other, is_usual) in [
        (&[TOPIC][..], "heads/feature/login", true),
        (&[TOPIC], "heads/123-fix-release-notes", true),
        (&[TOPIC], "heads/gh-pages", false),
        (&[MAIN, "heads/edge", "heads/release/1.0", "heads/7-0-stable", "heads/2.x", TAG, PULL], TOPIC, false),
        (&["heads/release/1.0"], "heads/release/1.1", true),
        (&["heads/release/1.0"], MAIN, false),
        (&["heads/gh-readonly-queue/main/pr-1-ab"], "heads/gh-readonly-queue/main/pr-2-cd", true),
        (&[TAG], "tags/v2.0.1", true),
        (&[TAG], "tags/nightly", false),
        (&[TAG, "tags/api-1.0"], "tags/nightly", true),
        (&[PULL], "merge-requests/2/head", true),
    ] {
        let precedents = Precedents(built.iter().map(|name| (class(name), "ci".into())).collect());
        assert_eq!(precedents.has(&class(other)), is_usual, "{built:?} {other}");
        assert!(!precedents.matching("other").has(&class(other)));
    }
}

#[test]
fn the_precedent_of_the_default_branch_stays_with_its_role_and_its_name() {
    let branch = |name: &str, default| UpdateClass::of(&format!("refs/heads/{name}"), Some(default));
    for (built, other, is_usual) in [
        (branch("master", "master"), branch("main", "main"), true),
        (branch("master", "master"), branch("master", "develop"), true),
        (branch("develop", "master"), branch("develop", "develop"), true),
        (branch("master", "develop"), branch("develop", "develop"), false),
        (branch("master", "master"), branch("main", "master"), false),
    ] {
        let precedents = Precedents([(built.clone(), "ci".into())].into());
        assert_eq!(precedents.has(&other), is_usual, "{built:?} {other:?}");
    }
}

#[test]
fn only_a_build_with_an_unambiguous_cause_is_a_precedent() {
    let existing = |name: &str| BuildCause {
        class: class(name),
        name: name.into(),
        from: None,
        until: Timestamp::MAX,
        is_documentation: false,
    };
    let pushed = |seconds, name| BuildCause { from: Some(at(seconds)), until: at(seconds + 300), ..existing(name) };
    let built = |context| row("").status(10, "a", context, Success);
    let twice = |first| row("").status(10, "a", "ci", first).status(60, "a", "ci", Success);
    let unexecuted = built("ci").origin(|origin| origin.start_failure = Some(StartFailure::InvalidFile));
    for (name, statuses, causes, expected) in [
        ("one ref", built("ci"), vec![existing(TOPIC)], &[TOPIC][..]),
        ("a merged branch", built("ci"), vec![pushed(0, TOPIC), pushed(5, MAIN)], &[MAIN]),
        ("a branch that is merged later", built("ci"), vec![pushed(0, TOPIC), pushed(20, MAIN)], &[TOPIC]),
        ("a branch with a pull request", built("ci"), vec![pushed(0, TOPIC), pushed(0, PULL)], &[PAIR]),
        ("a build for each", twice(Success), vec![pushed(0, TOPIC), pushed(0, PULL)], &[TOPIC, PULL, PAIR]),
        ("a rerun", twice(Failure), vec![pushed(0, TOPIC), pushed(0, PULL)], &[PAIR]),
        ("a context for pull requests", built("buildbot/pull_request/test"), vec![existing(TOPIC)], &[PULL]),
        ("an existing tag on main", twice(Success), vec![existing(MAIN), existing(TAG)], &[]),
        ("a context for branches", built("ci/woodpecker/push/x"), vec![existing(MAIN), existing(TAG)], &[MAIN]),
        ("a context for tags", built("ci/woodpecker/tag/x"), vec![existing(MAIN), existing(TAG)], &[TAG]),
        ("the forge names the ref", built("ci").of(TAG), vec![existing(MAIN), existing(TAG)], &[TAG]),
        ("a second build after a tag", twice(Success), vec![pushed(0, MAIN), pushed(50, TAG)], &[MAIN, TAG]),
        ("a manual run", built("ci/woodpecker/manual/x"), vec![pushed(0, TOPIC)], &[]),
        ("a build long after the push", built("ci"), vec![pushed(-900, TOPIC)], &[]),
        ("a scheduled run", built("Nightly / test (schedule)"), vec![existing(MAIN)], &[]),
        ("a run that executed nothing", unexecuted, vec![existing(MAIN)], &[]),
        ("a skipped job", built("ci").skipped(), vec![existing(MAIN)], &[]),
    ] {
        let mut precedents = Precedents::default();
        precedents.learn(&statuses.labeled().facts.statuses["a"], &causes);
        let learned = Vec::from_iter(precedents.0.into_iter().map(|(class, _)| class));
        assert_eq!(learned, Vec::from_iter(expected.iter().copied().map(class)), "{name}");
    }
}

#[test]
fn the_precedent_of_a_pair_pages_only_for_a_pull_request_without_any_build() {
    let pull = |branch: &str, is_fork| Update { branch: branch.into(), ..row("").pull_request(is_fork).update };
    let branch = Update { class: class(TOPIC), ..row("").update };
    for (name, built, update, is_commit_built, expected) in [
        ("no build", &[PAIR][..], pull("topic", false), false, Precedent::Probable),
        ("an earlier build of the branch", &[PAIR], pull("topic", false), true, Precedent::Absent),
        ("the branch alone", &[PAIR], branch, false, Precedent::Absent),
        ("a fork", &[PAIR], pull("topic", true), false, Precedent::Absent),
        ("a special branch", &[PAIR], pull("develop", false), false, Precedent::Absent),
        ("the branch's build is missing", &[PAIR, TOPIC], pull("topic", false), false, Precedent::Absent),
        ("pull requests are built", &[PAIR, PULL], pull("topic", false), false, Precedent::Found),
    ] {
        let precedents = Precedents(built.iter().map(|name| (class(name), "ci".into())).collect());
        let keys = UpdateKeys::unknown(update.class.clone());
        let found = Precedent::of_update(&precedents, &update, is_commit_built, false, &Excuses::default(), &keys);
        assert_eq!(found, expected, "{name}");
    }
}

#[test]
fn a_shared_build_belongs_to_the_ref_with_a_precedent() {
    let merged = |name| row(name).rival(-20, "refs/heads/topic", Reset).status(10, "a", "ci", Success);
    let reviewed = |name| row(name).status(10, "a", "ci/pr/test", Success);
    check([
        merged("only main is built").with_precedents(&[class(MAIN)]).expect(300, Finished),
        merged("both are built")
            .usually("main", &["ci"])
            .with_precedents(&[class(MAIN), class(TOPIC)])
            .expect(300, Missing),
        reviewed("a pull request's build is not the usual one").with_precedents(&[class(MAIN)]).expect(300, Missing),
        reviewed("unless the branch has no other").with_precedents(&[class(PULL)]).expect(300, Finished),
        reviewed("or the pull request is its own")
            .in_pull_request(0, Some("main"))
            .with_precedents(&[class(MAIN)])
            .expect(300, Finished),
    ]);
    for (timeline, is_doubtful) in [(reviewed(""), true), (row(""), false)] {
        let timeline = timeline.with_precedents(&[class(MAIN)]);
        assert_eq!(timeline.labeled().has_doubtful_build(&timeline.update.target), is_doubtful);
    }
}

#[test]
fn a_much_later_build_of_another_kind_does_not_count_for_an_update_without_a_precedent() {
    let tag = |name, seconds, context| row(name).tag().status(seconds, "a", context, Success);
    let usual = |name, seconds, context| tag(name, seconds, context).with_precedents(&[class(MAIN)]);
    check([
        usual("a rollback to the tagged commit", 601, "ci/push/all").expect(700, Missing),
        usual("a CI server that calls a tag a push", 600, "ci/push/all").expect(700, Finished),
        usual("a late build of the tag", 601, "ci/tag/all").expect(700, Finished),
        tag("all builds are expected", 601, "ci/push/all").expect(700, Finished),
    ]);
}

#[test]
fn only_a_build_of_documentation_is_a_precedent_for_documentation() {
    let cause = |name: &str, is_documentation| BuildCause {
        class: class(name),
        name: name.into(),
        from: Some(at(0)),
        until: at(300),
        is_documentation,
    };
    for (name, seconds, causes, expected) in [
        ("documentation", 10, vec![cause(MAIN, true)], true),
        ("code", 10, vec![cause(MAIN, false)], false),
        ("documentation on another branch", 10, vec![cause(TOPIC, true)], false),
        ("a branch starts at the commit", 10, vec![cause(MAIN, true), cause(TOPIC, false)], false),
        ("a scheduled run that is reported as a push", 9000, vec![cause(MAIN, true)], false),
    ] {
        let mut precedents = Precedents::default();
        precedents
            .learn(&row("").status(seconds, "a", "CI / test (push)", Success).labeled().facts.statuses["a"], &causes);
        assert_eq!(precedents.has(&class(MAIN).documentation()), expected, "{name}");
    }
}

#[test]
fn the_files_of_a_push_show_whether_it_changes_only_documentation() {
    for (paths, forced, expected) in [
        (["docs/logo.png", "api/README.md"], false, (true, None)),
        (["LICENSE", "guide.rst"], false, (true, None)),
        (["LICENSE", "guide.rst"], true, (false, None)),
        (["README.md", "requirements.txt"], false, (false, None)),
        (["src/docs/mod.rs", "README.md"], false, (false, Some("a"))),
    ] {
        let first = Commit { modified: vec![paths[0].into()], ..commit("a", &[]) };
        let head = Commit { added: vec![paths[1].into()], ..commit("b", &["a"]) };
        let push = PushEvent {
            name: "refs/heads/main".into(),
            after: "b".into(),
            commits: vec![first, head.clone()],
            head_commit: Some(head),
            reconstructed: true,
            forced,
            ..PushEvent::default()
        };
        let update = Update::of_push(Uuid::nil(), at(0), push).unwrap();
        assert_eq!((update.is_documentation, update.head_before_documentation.as_deref()), expected, "{paths:?}");
    }
}

#[test]
fn a_release_within_its_tags_deadline_is_enough_for_a_page_but_not_for_a_rescue() {
    let tag = row("").tag().update;
    let existing = BuildCause { from: None, until: Timestamp::MAX, ..BuildCause::of_update(&tag, 300) };
    for (name, trigger, seconds, cause, expected) in [
        ("in time", Trigger::Release, 300, BuildCause::of_update(&tag, 300), Precedent::Probable),
        ("published later", Trigger::Release, 301, BuildCause::of_update(&tag, 300), Precedent::Absent),
        ("a tag of unknown age", Trigger::Release, 10, existing, Precedent::Absent),
        ("a run by hand", Trigger::Manual, 10, BuildCause::of_update(&tag, 300), Precedent::Absent),
    ] {
        let run = row("").status(seconds, "a", "Publish", Success).started_by(trigger).of("v1");
        let mut precedents = Precedents::default();
        precedents.learn(&run.labeled().facts.statuses["a"], &[cause]);

        let keys = UpdateKeys::unknown(tag.class.clone());
        let found =
            |has_release| Precedent::of_update(&precedents, &tag, true, has_release, &Excuses::default(), &keys);
        assert_eq!([found(true), found(false)], [expected, Precedent::Absent], "{name}");
    }
}

#[test]
fn one_late_release_ends_the_expectation() {
    let tag = row("").tag().update;
    let mut precedents = Precedents::default();
    for (seconds, is_expected) in [(10, true), (1800, false), (10, false)] {
        let run = row("").status(seconds, "a", "Publish", Success).started_by(Trigger::Release).of("v1");
        precedents.learn(&run.labeled().facts.statuses["a"], &[BuildCause::of_update(&tag, 300)]);
        assert_eq!(precedents.has_release_for(&tag), is_expected, "{seconds}");
    }
}

#[test]
fn a_release_leaves_a_preview_as_the_build_of_pushes() {
    let tag = row("").tag().update;
    let learned = [(class(MAIN), "vercel".into()), (tag.class.release(false).unwrap(), "publish".into())];
    let precedents = Precedents(learned.into()).matching("*");
    assert!(precedents.has(&class(MAIN)) && precedents.has_release_for(&tag));
}
