//! Every dead letter reaches the pager, in few messages and without a further incident.

use std::collections::BTreeSet;

use serde_json::Value;

use super::world::{Push, Sent, World};
use super::*;

/// A page can wait for an hour behind a similar one, and its update for another.
const SETTLED_S: i64 = 2 * HOUR + 120;

/// The same numbers for the same seed.
struct Dice(u64);

impl Dice {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        choices[usize::try_from(self.0 >> 33).unwrap() % choices.len()]
    }
}

/// Whether a trigger says that this push is a dead letter: by its commit, or in a number that covers its group.
fn reports(trigger: &Value, letter: &Push, dead_so_far: usize) -> bool {
    let fields = &trigger["payload"]["custom_details"];
    let details = fields["details"].as_str().unwrap_or_default();
    let lists = |field: &str, name: &str| fields[field].as_array().unwrap().contains(&name.into());
    let mut numbers = details.split(" dead letter").filter_map(|before| before.rsplit(' ').next()?.parse().ok());
    trigger["payload"]["class"] == "dead_letters"
        && lists("subjects", letter.endpoint)
        && lists("members", &letter.repository)
        && (details.contains(&letter.commit()) || numbers.any(|count: usize| count >= dead_so_far))
}

/// For an hour, pushes fail, die and are replayed. Returns the messages until all should have been sent.
fn play(world: &mut World, seed: u64) -> Vec<(i64, Sent)> {
    let mut dice = Dice(seed);
    let mut sent = Vec::new();
    for (number, second) in (0..).zip((0..HOUR).step_by(60)) {
        if dice.pick(&[true, false, false]) {
            world.pushes.push(Push {
                endpoint: dice.pick(&["ci", "ci", "deploy"]),
                branch: dice.pick(&["main", "topic"]),
                cause: dice.pick(&[Cause::Http(500), Cause::Http(500), UNAUTHORIZED, Cause::Dns]),
                ..Push::failing(number, dice.pick(&["api", "web", "shop"]), second)
            });
        }
        for push in world.pushes.iter_mut().filter(|push| push.dead_s.is_none()) {
            push.dead_s = dice.pick(&[Some(second), None, None, None]);
        }
        if dice.pick(&[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]) == 1 {
            let repaired = dice.pick(&["api", "web", "shop"]);
            world.pushes.retain(|push| push.repository != repaired);
        }
        sent.extend(world.check(second).into_iter().map(|message| (second, message)));
    }

    for push in &mut world.pushes {
        push.dead_s.get_or_insert(HOUR);
    }
    for second in (HOUR..HOUR + SETTLED_S).step_by(300) {
        sent.extend(world.check(second).into_iter().map(|message| (second, message)));
    }
    sent
}

#[test]
fn every_dead_letter_is_named_or_counted_and_then_the_messages_stop() {
    let mut updates = 0;
    for seed in 0..40 {
        let mut world = World::default();
        world.store.put_on_host("ci", "one");
        world.store.put_on_host("deploy", "one");
        let sent = play(&mut world, seed);

        for letter in &world.pushes {
            let key = |push: &Push| (push.endpoint, push.repository.clone(), push.branch, push.cause);
            let earlier = world.pushes.iter().filter(|push| key(push) == key(letter) && push.dead_s <= letter.dead_s);
            let dead_so_far = earlier.count();
            let mut later = sent.iter().filter(|(second, _)| Some(*second) >= letter.dead_s);
            assert!(later.any(|(_, sent)| reports(&sent.pagerduty, letter, dead_so_far)), "seed {seed}: {letter:?}");
        }
        for hours in 4..8 {
            assert!(world.check(hours * HOUR).is_empty(), "seed {seed}: a message after {hours} hours");
        }

        let mut incidents = BTreeSet::new();
        for (second, Sent { native, pagerduty }) in &sent {
            let key = pagerduty["dedup_key"].as_str().unwrap();
            if native["event_type"] == "surehook.alert.update" {
                updates += 1;
                assert!(incidents.contains(key), "seed {seed}: the update at {second} s opens an incident");
            } else if pagerduty["event_action"] == "trigger" {
                incidents.insert(key);
            } else {
                incidents.remove(key);
            }
        }
    }
    assert!(updates >= 40, "only {updates} updates were tested");
}

#[test]
fn a_day_of_further_dead_letters_sends_at_most_one_update_an_hour() {
    let mut world = World::default();
    let mut update_minutes = Vec::new();
    for minute in 0..24 * 60 {
        // The count stays, as when each push replaces an expired one.
        world.pushes = vec![Push { dead_s: Some(minute * 60), ..Push::failing(minute.unsigned_abs(), "api", 0) }];
        world.check(minute * 60);
        update_minutes.extend(world.store.updates.iter().map(|_| minute));
    }
    assert_eq!(update_minutes[..9], [1, 2, 4, 8, 16, 32, 64, 124, 184]);
    assert_eq!(update_minutes.len(), 29);
}

#[test]
fn a_muted_kind_or_a_page_of_an_earlier_release_sends_no_update_for_the_same_letters() {
    let dead = |number| Push { dead_s: Some(0), ..Push::failing(number, "api", 0) };
    let mut world = World { pushes: vec![dead(1)], ..World::default() };
    world.check(0);
    world.store.pages[0].named[0].dead_letters.clear();
    assert!(world.check(HOUR).is_empty());

    world.pushes.push(dead(2));
    world.store.mute = vec!["dead_letters".into()];
    assert!(world.check(2 * HOUR).is_empty());
    world.store.mute.clear();
    assert_eq!(world.check(3 * HOUR).len(), 1);
}

#[test]
fn the_endpoints_of_one_host_share_a_page_whatever_the_cause() {
    for cause in [Cause::Http(500), Cause::Proxy, Cause::Dns] {
        let mut world = World::default();
        let mut pages = 0;
        for (number, endpoint) in (0_u32..).zip(["build", "test", "lint", "deploy"]) {
            let second = i64::from(number) * 20;
            world.store.put_on_host(endpoint, "jenkins");
            let failing = Push::failing(number.into(), "api", second);
            world.pushes.push(Push { endpoint, cause, dead_s: Some(second), ..failing });
            pages += world.check(second).iter().filter(|sent| sent.native["event_type"] == "surehook.alert").count();
        }
        assert_eq!(pages, 1, "{cause}");
    }
}
