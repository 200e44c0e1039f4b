//! `stories.txt` shows whole stories about webhooks as a chat reads them, with their times. After a change, write it again
//! and review the difference: `UPDATE_DOCS=1 cargo test -p surehook-app stories`

use serde_json::Value;
use surehook_core::model::alerts::message::slack;

use super::world::{Push, World};
use super::*;
use crate::alerts::sql::pending_alerts::PendingAlert;
use crate::alerts::stale_pages;

const SNAPSHOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/alerts/planner/tests/stories.txt");
const START_S: i64 = 10 * HOUR;
const CHECK_EVERY_S: usize = 5;
/// With the default retries, the fifth attempt is the last.
const GIVES_UP_AFTER_S: i64 = 455;

#[derive(Default)]
struct Story {
    world: World,
    /// Counts from [`START_S`].
    second: i64,
    /// The messages that wait, while the chat is down.
    backlog: Option<Vec<PendingAlert>>,
    text: String,
}

impl Story {
    /// Runs the checks until this minute, and notes what then happens.
    fn at_minute(&mut self, minute: i64, happening: &str) -> &mut World {
        self.run_until(minute * 60);
        self.write(&format!("({happening})"));
        &mut self.world
    }

    fn run_until(&mut self, end_s: i64) {
        for second in (self.second..end_s).step_by(CHECK_EVERY_S) {
            self.second = second;
            let now_s = START_S + second;
            for push in self.world.pushes.iter_mut().filter(|push| matches!(push.cause, Cause::Http(_))) {
                push.dead_s = Some(push.failed_s + GIVES_UP_AFTER_S).filter(|dead_s| *dead_s <= now_s);
            }
            for sent in self.world.check(now_s) {
                self.send(&sent.native);
            }
            self.skip_stale();
        }
        self.second = end_s;
    }

    fn send(&mut self, body: &Value) {
        let Some(backlog) = &mut self.backlog else { return self.write(&slack::text(body)) };
        let seq = backlog.last().map_or(1, |last| last.seq + 1);
        let is_failing = body["kind"] == "alert_endpoint_failing";
        backlog.push(PendingAlert { seq, is_failing, payload: body.to_string().into(), ..PendingAlert::default() });
    }

    /// What `stale_pages::skip` does in the database.
    fn skip_stale(&mut self) {
        let Some(backlog) = &mut self.backlog else { return };
        let pages = &mut self.world.store.pages;
        let stale = Vec::from_iter(stale_pages::find(backlog, pages).into_iter().cloned());
        let Some(outage) = pages.iter_mut().find(|page| page.kind == Kind::AlertEndpointFailing) else { return };
        for alert in stale {
            let page_id = parsed(&alert)["alert_id"].as_str().unwrap().parse().unwrap();
            outage.named[0].missed_pages.insert(page_id);
            backlog.retain(|other| other.seq != alert.seq);
        }
    }

    fn write(&mut self, text: &str) {
        let time = at(START_S + self.second).strftime("%H:%M:%S");
        self.text += &format!("{time}  {}\n\n", text.replace('\n', "\n          "));
    }

    fn end(mut self) -> String {
        self.run_until(self.second + 60);
        self.text
    }
}

fn parsed(alert: &PendingAlert) -> Value {
    serde_json::from_slice(&alert.payload).unwrap()
}

fn push(number: u64, repository: &str, minute: i64) -> Push {
    Push::failing(number, repository, START_S + minute * 60)
}

fn dead_letter() -> String {
    let mut story = Story::default();
    story.at_minute(0, "the receiver rejects a push").pushes.push(push(1, "acme/api", 0));
    story.at_minute(8, "it rejects the next push too").pushes.push(push(2, "acme/api", 8));
    story.at_minute(40, "it is repaired, and both are replayed").pushes.clear();
    story.end()
}

fn outage() -> String {
    let mut story = Story::default();
    story.at_minute(0, "the receiver fails, and 30 repositories get a push in the next 10 minutes");
    for number in 0..30_u32 {
        let second = i64::from(number) * 20;
        story.run_until(second);
        story.world.pushes.push(Push::failing(number.into(), &format!("acme/app-{number:02}"), START_S + second));
    }
    story.at_minute(60, "it is repaired, and all are replayed").pushes.clear();
    story.end()
}

fn failed_proxy() -> String {
    let mut story = Story::default();
    let world = story.at_minute(0, "the outbound proxy fails, and a push goes to three hosts");
    for endpoint in ["ci", "deploy", "docs"] {
        world.store.put_on_host(endpoint, endpoint);
        world.pushes.push(Push { endpoint, cause: Cause::Proxy, ..push(1, "acme/api", 0) });
    }
    story.at_minute(5, "it is repaired").pushes.clear();
    story.end()
}

fn repaired_chat() -> String {
    let mut story = Story { backlog: Some(Vec::new()), ..Story::default() };
    let mut chat = with_cause(open(Kind::AlertEndpointFailing, "chat", &[]), Cause::Http(503));
    chat.problem.details = "alert endpoint chat responds with HTTP 503".into();
    story.at_minute(0, "the chat is down").others.push(chat);

    for (number, repository) in (1_u32..).zip(["acme/api", "acme/web", "acme/shop"]) {
        let minute = i64::from(number) * 10;
        let world = story.at_minute(minute, &format!("the pushes to {repository} fail for 3 minutes"));
        world.pushes.push(push(number.into(), repository, minute));
        story.run_until((minute + 3) * 60);
        story.world.pushes.clear();
    }
    story.at_minute(40, "a push to acme/docs keeps failing").pushes.push(push(4, "acme/docs", 40));

    story.at_minute(45, "the chat is repaired").others.clear();
    for alert in story.backlog.take().unwrap() {
        story.send(&parsed(&alert));
    }
    story.end()
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a developer asks for the file to be written")]
fn the_snapshot_shows_whole_stories() {
    let stories = [
        ("a dead letter", dead_letter()),
        ("an outage of a receiver", outage()),
        ("a failed proxy", failed_proxy()),
        ("a repaired chat", repaired_chat()),
    ];
    let current = stories.map(|(name, text)| format!("==== {name}\n\n{text}")).concat();

    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(SNAPSHOT, &current).unwrap();
    }
    let stored = std::fs::read_to_string(SNAPSHOT).unwrap();
    let difference = stored.lines().zip(current.lines()).find(|(stored, current)| stored != current);
    assert!(stored == current, "{difference:#?}\nrun: UPDATE_DOCS=1 cargo test -p surehook-app stories");
}
