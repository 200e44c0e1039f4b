//! `stories.txt` shows whole stories as a chat reads them. After a change, write it again and review the difference:
//! `UPDATE_DOCS=1 cargo test -p surehook-app follow_ups::`

use jiff::SignedDuration;
use serde_json::Value;
use surehook_core::model::builds::status::StatusState::{self, Failure, Pending, Success};
use uuid::Uuid;

use super::{World, lost_webhook};

const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/alerts/follow_ups/tests/stories.txt");
const CHECKS_PER_MINUTE: i64 = 2;
const COMMIT: &str = "434ed2c0a1b2";
const BRANCH: &str = "refs/heads/refunds";
const PULL_REQUEST: &str = "refs/pull/2/head";

struct Story {
    world: World,
    log: String,
    texts: usize,
    /// The native bodies of all events.
    bodies: Vec<Value>,
}

impl Story {
    /// A push to a branch is lost, and half a minute later so is the update of its pull request.
    fn of_pull_request(name: &str) -> (Self, [Uuid; 2]) {
        let mut story = Self { world: World::new(), log: format!("==== {name}\n\n"), texts: 0, bodies: Vec::new() };
        let branch = story.lose("acme/api", BRANCH, COMMIT);
        story.check();
        let pull_request = story.lose("acme/api", PULL_REQUEST, COMMIT);
        story.wait(3);
        (story, [branch, pull_request])
    }

    fn lose(&mut self, repository: &str, ref_name: &str, commit: &str) -> Uuid {
        self.write(&format!("({repository} {ref_name} misses its deadline)"));
        self.world.lose(["ci", repository, ref_name, commit], &lost_webhook())
    }

    /// The CI server reports, and then this many minutes pass.
    fn report(&mut self, event_id: Uuid, state: StatusState, minutes: i64) {
        let build = self.world.builds.iter().find(|build| build.event_id == event_id).unwrap();
        self.write(&format!("({} {} is reported as {state})", build.repository, build.ref_name));
        self.world.report(event_id, state);
        self.wait(minutes);
    }

    fn wait(&mut self, minutes: i64) {
        for _ in 0..minutes * CHECKS_PER_MINUTE {
            self.check();
        }
    }

    fn check(&mut self) {
        for sent in self.world.check() {
            self.texts += usize::from(sent.text.is_some());
            self.write(sent.text.as_deref().unwrap_or("(the page resolves, which only pagers and programs are sent)"));
            self.bodies.push(sent.body);
        }
        self.world.now += SignedDuration::from_secs(60 / CHECKS_PER_MINUTE);
    }

    fn write(&mut self, text: &str) {
        self.log += &format!("{}  {}\n", self.world.now.strftime("%T"), text.replace('\n', "\n          "));
    }
}

/// Both builds start. They end after this many minutes, the branch's with this result.
fn repaired(name: &str, minutes: i64, result: StatusState) -> Story {
    let (mut story, [branch, pull_request]) = Story::of_pull_request(name);
    story.report(branch, Pending, 1);
    story.report(pull_request, Pending, minutes);
    story.report(branch, result, 1);
    story.report(pull_request, Success, 10);
    story
}

fn half_repaired() -> Story {
    let (mut story, [branch, _]) = Story::of_pull_request("only the branch is built");
    story.report(branch, Success, 10);
    story
}

fn outage() -> Story {
    let (mut story, first) = Story::of_pull_request("an outage of the CI");
    let others = [
        story.lose("acme/web", "refs/heads/cart", "50bcd00e"),
        story.lose("acme/web", "refs/pull/7/head", "50bcd00e"),
        story.lose("acme/search", "refs/heads/ranking", "9c41d07e"),
    ];
    story.wait(10);

    for (state, minutes) in [(Pending, 2), (Success, 10)] {
        for event_id in first.into_iter().chain(others) {
            story.report(event_id, state, 0);
        }
        story.wait(minutes);
    }
    story
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a developer asks for the file to be written")]
fn the_snapshot_shows_whole_stories() {
    let stories = [
        repaired("a lost push with a pull request", 1, Success),
        repaired("its builds take long", 20, Success),
        repaired("one of its builds fails", 1, Failure),
        half_repaired(),
        outage(),
    ];
    assert_eq!(stories.each_ref().map(|story| story.texts), [2, 3, 3, 2, 3]);

    let current = stories.map(|story| story.log).join("\n");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(SNAPSHOT, &current).unwrap();
    }
    let stored = std::fs::read_to_string(SNAPSHOT).unwrap();
    let difference = stored.lines().zip(current.lines()).find(|(stored, current)| stored != current);
    assert!(stored == current, "{difference:#?}\nrun: UPDATE_DOCS=1 cargo test -p surehook-app follow_ups::");
}

#[test]
fn a_later_loss_of_the_same_commit_is_named() {
    let (mut story, _) = Story::of_pull_request("");
    story.wait(10);
    story.lose("acme/api", "refs/heads/release", COMMIT);
    story.wait(2);
    assert!(story.log.contains("No build: acme/api release"), "{}", story.log);
}

#[test]
fn without_follow_ups_the_chat_gets_the_resolve() {
    let (mut story, [branch, pull_request]) = Story::of_pull_request("");
    story.world.mute = vec!["build_missing".into()];
    story.report(branch, Pending, 0);
    story.report(pull_request, Pending, 1);
    assert!(story.log.contains("Build started late: acme/api refunds and pull request 2"), "{}", story.log);
}

#[test]
fn programs_get_the_resolve_at_once_with_every_released_field() {
    let of_page = "event_type alert_id state kind subject name severity title details what_to_do links runbook dedup_key \
        opened_at resolved_at dashboard_url builds build_count still_missing cause members subjects";
    let of_build = "event_id delivery_id endpoint_id endpoint repository_id repository ref commit title author email \
        pushed_at links result context reported_at later_commit explanation";
    let assert_fields = |object: &Value, names: &str| {
        assert_eq!(names.split(' ').find(|name| object.get(name).is_none()), None, "{object}");
    };

    let [trigger, resolve, follow_up] = <[Value; 3]>::try_from(repaired("", 1, Success).bodies).unwrap();
    for body in [&trigger, &resolve, &follow_up] {
        assert_fields(body, of_page);
        assert_fields(&body["builds"][0], of_build);
        assert_fields(&body["builds"][0]["links"], "commit pull_request build dashboard");
        assert_eq!([&body["dedup_key"], &body["alert_id"]], [&trigger["dedup_key"], &trigger["alert_id"]]);
    }
    assert_fields(&trigger, "repositories");
    assert_fields(&follow_up, "followed_up_at");

    let builds = &resolve["builds"];
    assert_eq!([&resolve["state"], &builds[0]["result"], &builds[1]["result"]], ["resolved", "running", "running"]);
    assert_eq!([&builds[0]["author"], &builds[1]["author"]], ["AUTHOR", "login"]);
}

#[test]
fn further_pending_statuses_do_not_extend_the_wait_for_a_result() {
    let (mut story, builds) = Story::of_pull_request("a long pipeline");
    let texts = story.texts;
    for event_id in [builds; 3].concat() {
        story.report(event_id, StatusState::Pending, 2);
    }
    assert_eq!(story.texts, texts + 1, "{}", story.log);
}
