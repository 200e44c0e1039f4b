//! Which missing builds teach that an update needs none.

use super::timeline::{at, commit};
use crate::model::builds::UpdateClass;
use crate::model::builds::excuses::Excuses;
use crate::model::builds::keys::{EventKeys, UpdateKeys};
use crate::model::pushes::payload::{Commit, Person, PushEvent};

fn change(person: &str, paths: &[&str]) -> UpdateKeys {
    let paths = Vec::from_iter(paths.iter().map(ToString::to_string));
    UpdateKeys::of_change(UpdateClass::DefaultBranch("main".into()), person, &paths)
}

fn release() -> UpdateKeys {
    change("bot", &["VERSION", "src/version.py"])
}

/// Plays one update a second. `miss`, `own` and `remember` are about a release commit, and the others are builds.
fn play(story: &str) -> Excuses {
    let code = change("Ada", &["src/main.py"]);
    let mut excuses = Excuses::default();
    for (second, step) in (0..).zip(story.split(' ')) {
        let now = at(second);
        match step {
            "miss" => excuses.record_miss(&release(), now),
            "older-miss" => excuses.record_miss(&release(), at(0)),
            "own" => excuses.clear(&release()),
            "remember" => excuses.remember(&release(), now),
            "build" => excuses.record_build(&code, now),
            "alone" => excuses.record_build(&change("bot", &["VERSION"]), now),
            "older-alone" => excuses.record_build(&change("bot", &["VERSION"]), at(0)),
            "together" => excuses.record_build(&release(), now),
            "older-build" => excuses.record_build(&code, at(0)),
            "late-build" => excuses.clear(&code),
            "wider-build" => excuses.record_build(&change("bot", &["VERSION", "Makefile"]), now),
            "pull-request" => excuses.record_build(&UpdateKeys::unknown(UpdateClass::PullRequest), now),
            _ => panic!("unknown step {step}"),
        }
    }
    excuses
}

#[test]
fn two_misses_excuse_an_update_if_a_build_of_its_class_has_followed_each() {
    for (story, is_excused) in [
        ("miss build miss build", true),
        ("miss build build build", false),
        ("miss miss miss build", false),
        ("miss build miss miss miss", false),
        ("miss pull-request miss pull-request", false),
        ("miss late-build miss late-build", false),
        ("miss build older-miss build", false),
        ("miss build miss older-build", false),
        ("miss build own miss build", false),
        ("miss build miss build own", false),
        ("miss build miss build wider-build", true),
        ("remember", true),
        ("remember own", false),
        ("alone alone miss build miss build", true),
        ("alone alone alone miss build miss build", false),
        ("alone miss build alone own alone miss build miss build", false),
        ("alone older-alone older-alone miss build miss build", true),
        ("together together together miss build miss build", true),
        ("alone alone alone remember", true),
    ] {
        assert_eq!(play(story).cover(&release()), is_excused, "{story}");
    }
}

#[test]
fn the_lone_builds_of_all_people_in_one_directory_prove_a_key_that_has_started_one() {
    let code = ["api/main.go"];
    let lock = ["api/go.mod", "api/go.sum"];
    for (built, missed, is_excused) in [
        ([&code[..], &code, &code], change("Eve", &code), false),
        ([&code, &code, &code], change("release-bot", &code), true),
        ([&code, &code, &code], change("Ada", &["api/notes.txt"]), true),
        ([&code, &code, &["api/notes.md"]], change("Ada", &["api/notes.md"]), true),
        ([&code, &code, &lock], change("Ada", &lock), false),
        ([&code, &code, &lock], change("Ada", &lock[..1]), true),
        ([&code, &code, &["web/app.js"]], change("Ada", &code), true),
    ] {
        let mut excuses = Excuses::default();
        for (second, paths) in (0..).zip(built) {
            excuses.record_build(&change("Ada", paths), at(second));
        }
        for second in [10, 20] {
            excuses.record_miss(&missed, at(second));
            excuses.record_build(&change("Ada", &["Makefile"]), at(second + 1));
        }
        assert_eq!(excuses.cover(&missed), is_excused, "{missed:?} after {built:?}");
    }
}

#[test]
fn an_excuse_covers_only_the_same_class_person_and_areas() {
    for (update, is_excused) in [
        (change("bot", &["src/other/file.py"]), true),
        (change("bot", &["VERSION", "src/main.rs"]), false),
        (change("bot", &["tests/version.py"]), false),
        (change("bot", &[]), false),
        (change("Ada", &["VERSION"]), false),
        (UpdateKeys { class: UpdateClass::OrdinaryBranch, ..release() }, false),
        (UpdateKeys::unknown(release().class), false),
    ] {
        assert_eq!(play("remember").cover(&update), is_excused, "{update:?}");
    }
}

#[test]
fn many_misses_displace_each_other_and_no_excuse() {
    let mut excuses = play("remember");
    for second in 1..600 {
        excuses.record_miss(&change(&second.to_string(), &["file"]), at(second));
    }
    assert_eq!(excuses.0.len(), 500);
    assert!(excuses.cover(&release()));
}

#[test]
fn each_unbuilt_commit_of_a_push_has_its_own_keys() {
    let by = |name: &str, path: &str, commit| Commit {
        committer: Person { name: name.into(), email: None },
        modified: vec![path.into()],
        ..commit
    };
    let head = by("bot", "VERSION", commit("b", &["a"]));
    let push = PushEvent {
        name: "refs/heads/main".into(),
        commits: vec![by("Ada", "src/a/b.rs", commit("a", &[])), head.clone()],
        head_commit: Some(head),
        ..PushEvent::default()
    };
    let code = "pushes to main* committed by Ada that change only src/**/*.rs";
    let version = "pushes to main* committed by bot that change only VERSION";

    let divided = EventKeys::of_push(&push, Some("a"));
    assert_eq!(divided.head.describe(), version);
    assert_eq!(divided.built_earlier.unwrap().describe(), code);

    for (push, expected) in [
        (push.clone(), format!("{code}; {version}").as_str()),
        (PushEvent { name: "refs/tags/v1".into(), ..push.clone() }, "tags v* on commits by bot"),
        (PushEvent { forced: true, ..push.clone() }, ""),
        (PushEvent { commits_truncated: true, ..push.clone() }, ""),
    ] {
        assert_eq!(EventKeys::of_push(&push, None).head.describe(), expected);
    }
}

#[test]
fn a_pull_request_has_its_author_only_if_that_is_a_bot() {
    let paths = ["go.mod".to_owned()];
    for (author, shown) in
        [("renovate[bot]", "renovate[bot]"), ("gitea-actions", "gitea-actions"), ("talbot", "any person")]
    {
        let keys = UpdateKeys::of_pull_request(Some(author), Some(&paths));
        assert_eq!(keys.describe(), format!("pull requests by {shown} that change only go.mod"));
        assert!(UpdateKeys::of_pull_request(Some(author), None).keys.is_empty());
    }
}
