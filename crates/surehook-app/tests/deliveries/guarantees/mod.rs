//! Seeded stories that check the delivery rows of the table in `docs/reference/guarantees.md`, in simulated time.
//!
//! `SUREHOOK_SEEDS` selects other seeds, such as `0..300` or `17`. With `--nocapture`, a single seed prints its story.
//! A seed fixes the story, but not the worker's jitter or the order of concurrent requests. The rules hold for any.

mod aging;
mod oracle;
mod receiver;
mod simulation;
mod story;

use std::collections::{BTreeMap, BTreeSet};

use surehook_testkit::rng::{fresh_seed, selected_seeds};

/// Simulated time. A point in time counts from the start of its story.
type Seconds = u64;

/// Chosen so that each rule has a story that puts it at risk. Choose again after changing what is drawn.
const DEFAULT_SEEDS: &[u64] = &[0, 7, 9, 21, 24];
const NEW_SEEDS: u64 = 40;

async fn check(seeds: &[u64]) {
    assert!(!seeds.is_empty(), "SUREHOOK_SEEDS selects no seed");
    let mut failures: BTreeMap<_, BTreeSet<u64>> = BTreeMap::new();
    for &seed in seeds {
        let findings = Box::pin(simulation::play(story::draw(seed), seeds.len() == 1)).await;
        println!("seed {seed}: {:?}", findings.seen);
        for (rule, example) in findings.broken {
            println!("seed {seed} breaks {rule:?}: {example}");
            failures.entry(rule).or_default().insert(seed);
        }
    }
    assert!(failures.is_empty(), "repeat a seed with SUREHOOK_SEEDS=NUMBER: {failures:?}");
}

#[tokio::test]
async fn deliveries_keep_their_order_and_schedule() {
    check(&selected_seeds(DEFAULT_SEEDS)).await;
}

#[tokio::test]
#[ignore = "takes minutes"]
async fn the_guarantees_hold_for_new_seeds() {
    let first = fresh_seed();
    check(&Vec::from_iter(first..first + NEW_SEEDS)).await;
}
