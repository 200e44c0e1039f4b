//! What a pusher can make the reader spend. These tests count steps and allocated bytes.

#[path = "../../../../../../../../tests/fuzz/src/properties/patterns.rs"]
#[expect(unreachable_pub, reason = "the fuzz target calls it")]
mod patterns;
#[path = "../../../../../../../../tests/fuzz/src/properties/workflow.rs"]
#[expect(unreachable_pub, reason = "the fuzz target calls it")]
mod workflow;

use std::path::Path;

use super::*;
use crate::model::builds::triggers;

const MIB: u64 = 1 << 20;

fn peak_bytes(work: impl FnOnce()) -> u64 {
    allocation_counter::measure(work).bytes_max
}

fn seeds(target: &str) -> Vec<Vec<u8>> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/fuzz/seeds").join(target);
    let seeds =
        Vec::from_iter(directory.read_dir().unwrap().map(|entry| std::fs::read(entry.unwrap().path()).unwrap()));
    assert!(!seeds.is_empty());
    seeds
}

/// Every text of one to `length` of these words.
fn combinations(words: &[&str], length: usize) -> Vec<String> {
    let mut all = Vec::from_iter(words.iter().map(|word| (*word).to_owned()));
    if length > 1 {
        for start in combinations(words, length - 1) {
            all.extend(words.iter().map(|word| format!("{start}{word}")));
        }
    }
    all
}

#[test]
fn many_patterns_with_many_stars_take_little_memory_and_end_with_the_budget() {
    let file = parse(&format!("{{push: {{paths: [{}]}}}}", ["'**a*b*c*d*e*f*z'"; 500].join(", ")));
    let main = TriggerEvent::Branch("main".into());
    // Only the last name of a path can match, and it lacks an `f`.
    for (path_bytes, expected) in [(20, Excluded(Paths)), (1000, Unknown)] {
        let paths = (0..20).map(|number| format!("{}/{number}abcdez", "abcdef".repeat(path_bytes / 6))).collect();
        let files = ChangedFiles::of_diff(Vec::new(), Vec::new(), paths);
        let peak = peak_bytes(|| assert_eq!(judge(&file, Github, &main, files.as_ref()), expected));
        assert!(peak < MIB, "{peak}");
    }
}

#[test]
fn verdicts_share_one_budget() {
    let file = parse("{push: {branches: ['**a*']}}");
    let (event, mut budget) = (TriggerEvent::Branch("a".repeat(1000)), MatchBudget::new(10_000));
    assert_eq!([(); 3].map(|()| file.judge(Github, &event, None, &mut budget)), [Starts, Starts, Unknown]);
}

#[test]
fn the_filters_of_a_large_monorepo_need_a_tenth_of_the_budget() {
    let patterns = Vec::from_iter((0..250).map(|number| format!("'packages/p{number}/**', '**/*.x{number}'")));
    let file = parse(&format!("{{push: {{paths: [{}]}}}}", patterns.join(", ")));
    let paths = (0..CHANGED_FILES_MAX).map(|number| format!("packages/other/src/components/part-{number}/index.ts"));
    let files = ChangedFiles::of_diff(Vec::new(), Vec::new(), paths.collect());

    let mut budget = MatchBudget::new(budget::STEPS_MAX / 10);
    assert_eq!(file.judge(Github, &TriggerEvent::Branch("main".into()), files.as_ref(), &mut budget), Excluded(Paths));
}

#[test]
fn the_densest_yaml_takes_little_memory() {
    let filled = |item: &str| item.repeat((WORKFLOW_BYTES_MAX - 100) / item.len());
    for text in [
        format!("[{}]", filled("a,")),
        format!("[[{}]]", filled(":,")),
        format!("[[{}]]", filled("{a},")),
        filled("- a:\n"),
        filled(&format!("- [{}]\n", "{a},".repeat(100))),
    ] {
        let peak = peak_bytes(|| assert!(WorkflowFile::parse("ci.yml", Some(&text)).names.is_empty()));
        assert!(peak < 16 * MIB, "{peak} for {text:.20}");
    }

    let steps = "    - name: Test\n      run: make test\n".repeat(5_000);
    assert_eq!(verdict(&format!("push\nsteps:\n{steps}"), "main", ""), Starts, "a long file is still read");
}

#[test]
fn the_seeds_of_the_fuzz_targets_pass_within_a_cap_on_memory() {
    for seed in seeds("patterns") {
        let peak = peak_bytes(|| patterns::check(&seed));
        assert!(peak < 8 * MIB, "{peak} for {}", seed.escape_ascii());
    }
    for seed in seeds("workflow") {
        for length in 0..=seed.len() {
            workflow::check(&seed[..length]);
        }
    }
}

#[test]
fn every_short_pattern_agrees_with_a_regular_expression() {
    let names = combinations(&["a", "é", "/"], 4);
    for pattern in combinations(&["a", "é", "/", "*", "**", "?", "+", "[a-c]"], 3) {
        patterns::compare(&pattern, &names);
    }
}
