//! Property tests of what a pager shows while faults come and go, with real SQL and simulated time.
//!
//! The oracles know only what the test did and what its receivers saw. They never read alerts or pages from the database.

mod arrivals;
mod forge;
mod oracle;
mod recorder;
mod simulation;
mod stories;
mod watchdog;

use proptest::prelude::*;
use proptest::test_runner::TestRunner;

/// Simulated time. A point in time counts from the start of its case.
type Seconds = i64;

/// Statements that let the test advance the clock of its database.
pub(crate) const CLOCK: &str = include_str!("clock.sql");

/// Takes its seed from `PROPTEST_RNG_SEED`. A case takes seconds, so `PROPTEST_CASES` does not apply, and none is shrunk.
fn check<S: Strategy>(cases: u32, strategy: S, run: impl AsyncFn(S::Value) -> Result<(), String>) {
    let config = ProptestConfig { cases, max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default() };
    let result = TestRunner::new(config).run(&strategy, |case| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(Box::pin(run(case))).map_err(TestCaseError::fail)
    });
    if let Err(error) = result {
        panic!("{error}");
    }
}

#[test]
fn flapping_delays_the_resolve_and_never_the_page() {
    check(1, stories::flapping("app"), simulation::run);
}

#[test]
fn a_page_resolves_when_all_that_it_named_has_recovered() {
    check(1, stories::two_endpoints("app"), simulation::run);
}

#[test]
fn a_fault_that_gets_worse_sends_a_message() {
    let both = vec![stories::worsening_builds("app"), stories::worsening_events("web")];
    check(1, stories::together(both), simulation::run);
}

#[test]
fn a_page_counts_when_it_has_arrived() {
    check(1, stories::failing_pager("app"), simulation::run);
}

#[test]
fn a_redeployment_sends_nothing_and_alternating_errors_send_one_page() {
    let both = vec![stories::redeployment("app"), stories::alternating_errors("web")];
    check(1, stories::together(both), simulation::run);
}

#[test]
fn a_404_after_a_success_is_retried_and_pages_only_if_it_lasts() {
    check(1, stories::stopped_receiver("app"), simulation::run);
}

#[test]
fn a_rejected_ref_or_type_holds_back_no_other() {
    let all = vec![stories::rejected_ref("app"), stories::rejected_type("web"), stories::accepted_type("shop")];
    check(1, stories::together(all), simulation::run);
}

#[test]
fn a_failing_fetch_pages_only_if_a_push_waits_for_long() {
    let both = vec![stories::short_forge_outage("app"), stories::long_forge_outage("web")];
    check(1, stories::together(both), simulation::run);
}

#[test]
#[ignore = "takes minutes"]
fn the_rules_hold_for_any_faults_at_once() {
    check(30, stories::together(["app", "web", "shop"].map(stories::any_story).into()), simulation::run);
}
