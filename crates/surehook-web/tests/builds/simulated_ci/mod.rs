//! Seeded stories in which people work, webhooks are lost, and a CI server follows rules that surehook does not know.
//!
//! `SUREHOOK_SEEDS` selects other seeds, such as `0..500`, `17` or `3,17`. With `--nocapture`, a single seed prints its story.

mod ci;
mod driver;
mod forge;
mod installation;
mod oracle;
mod people;
mod record;

use std::collections::BTreeMap;

use parking_lot::Mutex;
use surehook_testkit::rng::{fresh_seed, selected_seeds};

use self::record::Record;

/// Chosen so that each property has a story that puts it at risk. Choose again after changing what is drawn.
const DEFAULT_SEEDS: &[u64] = &[0, 1, 3, 11, 39, 40, 227, 755, 867, 1031, 4363, 5185];
/// The default seeds in which surehook may guess wrongly whose build a commit has. Here it is that of a branch which
/// the CI server is not yet known to build.
const MISLEADING_SEEDS: &[u64] = &[867, 4363];
/// A run of this many seeds must have a case of everything that the oracle counts, and so must the default seeds.
const REPRESENTATIVE_SEEDS_MIN: usize = 300;
const NEW_SEEDS: u64 = 50;
const THREADS: usize = 2;
const STACK_BYTES: usize = 16 << 20;

#[derive(Default)]
struct Summary {
    totals: BTreeMap<&'static str, usize>,
    /// The seeds that violate each property.
    failures: BTreeMap<&'static str, Vec<u64>>,
}

impl Summary {
    fn add(&mut self, seed: u64, record: &Record, prints_story: bool) {
        let mut judgement = oracle::judge(record);
        if DEFAULT_SEEDS.contains(&seed) && !MISLEADING_SEEDS.contains(&seed) {
            judgement.violations.append(&mut judgement.wrong_guesses);
        }

        if prints_story || !judgement.violations.is_empty() {
            println!("\nseed {seed}\n{}", record.log.join("\n"));
        }
        let cases = judgement.totals.iter().filter(|(_, count)| *count > 0);
        println!("seed {seed} has {:?}", Vec::from_iter(cases));
        for (property, details) in judgement.wrong_guesses {
            println!("seed {seed} cannot decide {property}: {details}");
        }
        for (property, details) in judgement.violations {
            println!("seed {seed} violates {property}: {details}");
            self.add_failure(property, seed);
        }
        for (name, count) in judgement.totals {
            *self.totals.entry(name).or_default() += count;
        }
    }

    fn add_failure(&mut self, property: &'static str, seed: u64) {
        let seeds = self.failures.entry(property).or_default();
        if let Err(position) = seeds.binary_search(&seed) {
            seeds.insert(position, seed);
        }
    }
}

fn play(seed: u64) -> Record {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(Box::pin(driver::play(seed)))
}

fn play_all(seeds: &[u64]) -> Summary {
    let is_single = seeds.len() == 1;
    let remaining = Mutex::new(seeds.iter().copied());
    let summary = Mutex::new(Summary::default());
    let next_seed = || remaining.lock().next();
    let play_remaining = || {
        while let Some(seed) = next_seed() {
            match std::panic::catch_unwind(|| play(seed)) {
                Ok(record) => summary.lock().add(seed, &record, is_single),
                Err(_) => summary.lock().add_failure("a panic", seed),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            std::thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, play_remaining).unwrap();
        }
    });
    summary.into_inner()
}

#[test]
fn a_rescue_needs_proof_and_a_page_needs_a_precedent() {
    check(&selected_seeds(DEFAULT_SEEDS));
}

#[test]
#[ignore = "takes minutes"]
fn the_properties_hold_for_new_seeds() {
    let first = fresh_seed();
    check(&Vec::from_iter(first..first + NEW_SEEDS));
}

fn check(seeds: &[u64]) {
    assert!(!seeds.is_empty(), "SUREHOOK_SEEDS selects no seed");
    let Summary { totals, failures } = play_all(seeds);
    println!("\n{} seeds: {totals:?}", seeds.len());
    for (property, seeds) in &failures {
        println!("{property}: {} seeds: {seeds:?}", seeds.len());
    }
    assert!(failures.is_empty(), "repeat a failing seed with SUREHOOK_SEEDS=NUMBER");
    if seeds == DEFAULT_SEEDS || seeds.len() >= REPRESENTATIVE_SEEDS_MIN {
        assert!(totals.values().all(|count| *count > 0), "these seeds leave a property untested: {totals:?}");
    }
}
