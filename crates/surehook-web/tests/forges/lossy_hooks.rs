//! Seeded ref updates whose webhooks are dropped, repeated and delayed, and whose polls are interrupted.
//!
//! The oracle is the list of values that the test has given each ref. `tests/interop` does the same with a real Gitea.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use surehook_app::forges::recovery;
use surehook_test_app::ForgeSite;
use surehook_testkit::forge::{Delivery, Dialect, NULL_ID};
use surehook_testkit::receiver::{Receiver, Request};
use surehook_testkit::rng::SeededRng;

use super::new_site;

const APP: &str = "acme/app";
/// This branch is advanced and rewritten, and never returns to a value.
const ORDERED_REF: &str = "refs/heads/a";
const REFS: [&str; 3] = [ORDERED_REF, "refs/heads/b", "refs/tags/v1"];
/// With these tags, a deletion never takes most of the refs, which would need a confirmation.
const OLD_TAGS: [&str; 3] = ["old-1", "old-2", "old-3"];

/// The values of each ref, oldest first.
type Histories = BTreeMap<String, Vec<String>>;

enum LateHook {
    Delayed(&'static str, String),
    Repeated(Delivery),
}

struct LossyForge {
    site: ForgeSite,
    rng: SeededRng,
    histories: Histories,
    late: Vec<LateHook>,
}

impl LossyForge {
    /// Creates, advances, rewrites or deletes a ref, or returns it to an earlier value.
    async fn update_a_ref(&mut self, number: usize) {
        let mock = &self.site.mock;
        let name = *self.rng.pick(&REFS);
        let history = self.histories.entry(name.to_owned()).or_default();
        let before = history.last().map_or(NULL_ID, String::as_str).to_owned();
        let earlier = Vec::from_iter(history.iter().filter(|value| **value != before).cloned());
        let commit_on = |parent| mock.git(APP, ["commit-tree", "main^{tree}", "-p", parent, "-m", &number.to_string()]);
        let after = match self.rng.below(6) {
            0 if name != ORDERED_REF && !earlier.is_empty() => self.rng.pick(&earlier).clone(),
            _ if before == NULL_ID => commit_on("main"),
            1 if name != ORDERED_REF => NULL_ID.to_owned(),
            2 => commit_on("main"),
            _ => commit_on(&before),
        };
        mock.git(APP, ["update-ref", name, &after]);
        history.push(after.clone());
        for (event, body) in mock.push_hooks(APP, name, &before, &after) {
            let fate = *self.rng.pick(&["dropped", "dropped", "delayed", "repeated", "sent", "sent"]);
            println!("{name} {before:.7}..{after:.7}: {event} {fate}");
            match fate {
                "dropped" => {}
                "delayed" => self.late.push(LateHook::Delayed(event, body.to_string())),
                "repeated" => self.late.push(LateHook::Repeated(mock.send_hook(event, body.to_string()).await)),
                _ => drop(mock.send_hook(event, body.to_string()).await),
            }
        }
    }

    async fn send_a_late_hook(&mut self) {
        if self.late.is_empty() {
            return;
        }
        let index = usize::try_from(self.rng.below(self.late.len() as u64)).unwrap();
        let delivery = match self.late.swap_remove(index) {
            LateHook::Delayed(event, body) => self.site.mock.send_hook(event, body).await,
            LateHook::Repeated(first) => self.site.mock.resend(&first).await,
        };
        let body: Value = serde_json::from_slice(&delivery.body).unwrap();
        println!("late {} of {}: {}..{}", delivery.event, body["ref"], body["before"], body["after"]);
    }

    async fn run_the_server(&mut self) {
        let test = &self.site.test;
        let step = *self.rng.pick(&["idle", "idle", "triggered", "triggered", "scheduled", "interrupted"]);
        println!("the server is {step}");
        match step {
            "triggered" => test.run_triggered_polls().await,
            "scheduled" => test.run_scheduled_polls().await,
            "interrupted" => {
                // The mirror's refs move, and the database rejects their events.
                test.execute("ALTER TABLE outbox_events ADD CONSTRAINT interrupted CHECK (false) NOT VALID").await;
                test.run_scheduled_polls().await;
                test.execute("ALTER TABLE outbox_events DROP CONSTRAINT interrupted").await;
            }
            _ => {}
        }
        recovery::listen(&test.app, step == "interrupted").await.unwrap();
    }

    fn assert_received(&self, requests: &[Request]) {
        let deliveries = self.site.mock.deliveries();
        assert!(deliveries.iter().all(|delivery| delivery.status == 202));
        let mut ids = BTreeSet::new();
        let mut received = Histories::new();
        let mut reconstructed = 0;
        for request in requests.iter().filter(|request| ids.insert(request.header("x-webhook-id").unwrap())) {
            if request.header("x-event-reconstructed").is_some() {
                reconstructed += 1;
            } else {
                assert!(deliveries.iter().any(|sent| request.body == sent.body), "unmarked: {}", request.text());
            }
            let body: Value = serde_json::from_slice(&request.body).unwrap();
            let [name, after] = ["ref", "after"].map(|field| body[field].as_str().unwrap().to_owned());
            received.entry(name).or_default().push(after);
        }
        for (name, history) in &self.histories {
            let values = received.remove(name).unwrap_or_default();
            let context = format!("{name} had {history:#?}, and the receiver got {values:#?}");
            // Once a ref returns to a value, late webhooks no longer show the order of the values in between.
            if name == ORDERED_REF {
                assert!(values.len() >= 3, "too few values to show an order: {context}");
                let positions = values.iter().map(|value| history.iter().position(|real| real == value));
                assert!(positions.is_sorted(), "reordered: {context}");
            }
            for value in &values {
                let count = |list: &[String]| list.iter().filter(|each| *each == value).count();
                assert!(count(&values) <= count(history), "{value} has two ids: {context}");
            }
            assert_eq!(values.last().map_or(NULL_ID, String::as_str), history.last().unwrap(), "{context}");
        }
        assert_eq!(received, Histories::new());
        assert!(0 < reconstructed && reconstructed < ids.len(), "{reconstructed} of {} are marked", ids.len());
    }
}

async fn run(dialect: Dialect, seed: u64, updates: usize) {
    println!("{dialect:?} with the seed {seed}");
    let site = new_site(dialect).await;
    site.create(APP, &OLD_TAGS);
    let listener = site.test.listen().await;
    site.set_hook(&listener, &site.connect(json!({})).await);
    let receiver = Receiver::accepting().await;
    site.test.add_endpoint("ci", &receiver.url("/"), json!({ "repository": APP, "format": dialect.name() })).await;

    let mut forge = LossyForge { site, rng: SeededRng::new(seed), histories: Histories::new(), late: Vec::new() };
    for number in 0..updates {
        forge.update_a_ref(number).await;
        if forge.rng.one_in(3) {
            forge.send_a_late_hook().await;
        }
        forge.run_the_server().await;
    }
    forge.site.fetch(APP).await;
    while !forge.late.is_empty() {
        forge.send_a_late_hook().await;
    }
    forge.site.fetch(APP).await;

    let _worker = forge.site.test.start_worker();
    forge.site.test.drained().await;
    forge.assert_received(&receiver.requests());
}

#[tokio::test]
async fn no_update_gets_two_ids_and_every_ref_ends_right() {
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        Box::pin(run(dialect, 1, 20)).await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn no_update_gets_two_ids_in_long_histories() {
    let mut seeds = SeededRng::from_environment();
    for dialect in [Dialect::Github, Dialect::Gitlab] {
        Box::pin(run(dialect, seeds.below(1_000_000), 200)).await;
    }
}
