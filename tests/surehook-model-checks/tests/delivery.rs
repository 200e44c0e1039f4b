//! Checks the delivery model, and that removing any one guard breaks a property.
//! Prints what each walk took, and each story that breaks a property, with `--nocapture`.

use surehook_model_checks::delivery::properties::{
    CHANGED_MIND, DISCARDED, FINISHED, IN_HAND, INNOCENT, NO_LOSS, ONE, ORDER, RECOVERS, REPEAT, TAKEOVER,
};
use surehook_model_checks::delivery::{Bounds, Delivery, Guards};

fn with(change: impl Fn(&mut Bounds)) -> Bounds {
    let mut bounds = Bounds::CALM;
    change(&mut bounds);
    bounds
}

fn holds(run: &str, bounds: Bounds, states_min: usize, reached: &[&str]) {
    crate::common::holds(run, Delivery::new(bounds), states_min, reached);
}

/// Without one protection the property is broken.
fn breaks(run: &str, property: &'static str, bounds: Bounds, without: impl Fn(&mut Guards)) {
    let mut guards = Guards::ALL;
    without(&mut guards);
    crate::common::breaks(run, Delivery { guards, ..Delivery::new(bounds) }, property);
}

const ALL: [&str; 4] = [TAKEOVER, DISCARDED, REPEAT, FINISHED];

#[test]
fn properties_hold_without_faults() {
    holds("calm", Bounds::CALM, 68_000, &ALL);
}

#[test]
fn properties_hold_when_a_lane_is_claimed_three_times() {
    holds("three claims", with(|b| (b.deliveries, b.claims, b.kills) = (1, 3, 1)), 110_000, &ALL);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_a_concurrent_enqueue() {
    holds("later", with(|b| (b.deliveries, b.later) = (1, 1)), 100_000, &ALL);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_handover() {
    let handed = |change: fn(&mut Bounds)| {
        with(|b| {
            (b.deliveries, b.later) = (0, 2);
            change(b);
        })
    };
    holds("handed over, kill", handed(|b| (b.later, b.kills) = (1, 1)), 10_000, &[TAKEOVER, FINISHED]);
    holds("handed over, stop", handed(|b| (b.later, b.stops, b.lease) = (1, 1, 5)), 10_000, &[TAKEOVER, FINISHED]);
    holds("handed over, lost answer", handed(|b| (b.later, b.lost_responses) = (1, 1)), 10_000, &[FINISHED]);
}

#[test]
fn properties_hold_when_a_worker_is_killed() {
    holds("kill", with(|b| b.kills = 1), 100_000, &ALL);
}

#[test]
fn properties_hold_when_a_worker_is_suspended() {
    holds("stop", with(|b| (b.deliveries, b.stops) = (1, 1)), 290_000, &ALL);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_when_a_worker_is_suspended_within_its_lease() {
    holds("stop, long lease", with(|b| (b.deliveries, b.stops, b.lease) = (1, 1, 7)), 410_000, &ALL);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_when_one_worker_is_suspended_and_one_killed() {
    holds("stop and kill", with(|b| (b.deliveries, b.stops, b.kills) = (1, 1, 1)), 380_000, &ALL);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_during_a_database_outage() {
    holds("outage", with(|b| b.outages = 1), 720_000, &ALL);
}

#[test]
fn properties_hold_with_a_database_outage_and_a_killed_worker() {
    holds("outage and kill", with(|b| (b.deliveries, b.outages, b.kills) = (1, 1, 1)), 230_000, &ALL);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_when_a_database_response_is_lost() {
    holds("lost answer", with(|b| b.lost_responses = 1), 330_000, &ALL);
    // What was claimed unheard is given back, which counts as a claim.
    holds("lost answer, three claims", with(|b| (b.deliveries, b.lost_responses, b.claims) = (1, 1, 3)), 370_000, &ALL);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_a_database_outage_and_a_lost_response() {
    holds("outage and lost answer", with(|b| (b.deliveries, b.outages, b.lost_responses) = (1, 1, 1)), 740_000, &ALL);
}

#[test]
fn properties_hold_when_the_receiver_fails() {
    let reached = [ALL.as_slice(), &[CHANGED_MIND]].concat();
    holds("bad answer", with(|b| b.bad_responses = 1), 270_000, &reached);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_two_lanes() {
    holds("two lanes", with(|b| (b.lanes, b.deliveries, b.kills) = (2, 1, 1)), 1_000_000, &ALL);
}

#[test]
fn without_the_epoch_a_stale_record_frees_a_lane() {
    breaks("no epoch", ONE, with(|b| (b.deliveries, b.claims) = (1, 3)), |g| g.epoch = false);
}

#[test]
fn without_the_heartbeat_counter_live_workers_are_declared_dead() {
    breaks("no counter", INNOCENT, Bounds::CALM, |g| g.counter = false);
    breaks("no counter", ONE, Bounds::CALM, |g| g.counter = false);
}

#[test]
fn without_rechecking_the_counter_a_resumed_worker_loses_its_claim() {
    breaks("no second look", ONE, with(|b| (b.deliveries, b.stops) = (1, 1)), |g| g.still_stands = false);
}

#[test]
fn without_the_late_heartbeat_check_an_outage_makes_live_workers_look_crashed() {
    breaks("never late", INNOCENT, with(|b| (b.deliveries, b.outages) = (1, 1)), |g| g.late = false);
}

#[test]
fn without_the_fence_a_suspended_worker_keeps_sending() {
    breaks("no fence", ONE, with(|b| (b.deliveries, b.stops, b.lease) = (1, 1, 7)), |g| g.fence = false);
}

#[test]
fn without_generations_a_worker_declared_dead_keeps_sending() {
    breaks("no lives", ONE, with(|b| (b.deliveries, b.stops, b.lease) = (1, 1, 7)), |g| g.life = false);
}

#[test]
fn without_the_lease_check_two_workers_send() {
    breaks("no lease", ONE, Bounds::CALM, |g| g.lease = false);
}

#[test]
fn without_sequential_sends_the_order_is_lost() {
    breaks("no turns", ORDER, Bounds::CALM, |g| g.in_turn = false);
}

#[test]
fn batch_claiming_an_owned_lane_makes_two_workers_send() {
    breaks("not idle", ONE, with(|b| (b.deliveries, b.later) = (1, 1)), |g| g.idle = false);
}

#[test]
fn counting_a_timeout_as_success_loses_deliveries() {
    breaks("silence", NO_LOSS, with(|b| b.bad_responses = 1), |g| g.silence = false);
}

#[test]
fn without_the_orphan_scan_a_lost_claim_strands_its_lane() {
    breaks("no doubt", IN_HAND, with(|b| b.lost_responses = 1), |g| g.orphan_scan = false);
}

#[test]
fn orphan_scan_that_reads_rows_last_releases_a_handed_over_lane() {
    breaks("rows last", ONE, two_lanes_handed_over(), |g| g.rows_first = false);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_when_two_lanes_are_handed_to_one_worker() {
    holds("handed over to one worker", two_lanes_handed_over(), 100_000, &[FINISHED]);
}

fn two_lanes_handed_over() -> Bounds {
    with(|b| {
        (b.workers, b.lanes, b.claims) = (1, 2, 3);
        (b.deliveries, b.later, b.lost_responses) = (0, 2, 1);
    })
}

#[test]
fn never_reclaiming_owned_lanes_stalls_a_lane() {
    breaks("orphans", RECOVERS, with(|b| b.kills = 1), |g| g.orphans = false);
}

#[test]
fn preferring_the_later_report_overwrites_the_newer_claim() {
    breaks("later report", IN_HAND, Bounds::CALM, |g| g.newer_report = false);
    breaks("later report", NO_LOSS, with(|b| b.bad_responses = 1), |g| g.newer_report = false);
}

/// A worker that is declared dead after its first beat, and whose next answer is lost, takes the second count of its new row for
/// one more beat of the old.
#[test]
fn without_the_start_time_the_counter_can_hide_a_death() {
    breaks("deaths by the counter alone", ONE, stop_and_lost_response(), |g| g.start_time = false);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_a_suspended_worker_and_a_lost_response() {
    holds("stop and lost answer", stop_and_lost_response(), 1_500_000, &[TAKEOVER, FINISHED]);
}

fn stop_and_lost_response() -> Bounds {
    with(|b| (b.deliveries, b.stops, b.lost_responses, b.lease) = (1, 1, 1, 5))
}
