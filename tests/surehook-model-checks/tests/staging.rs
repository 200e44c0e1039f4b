//! Checks the model of publishing and fan-out, and that it fails without each of its protections.

use surehook_model_checks::delivery::staging::{LATE_COMMIT, NOT_SKIPPED, ONCE, ORDER, Staging, WOKEN};

use crate::common::{breaks, holds};

#[test]
fn published_events_reach_their_lane_once_and_in_order() {
    holds("staging", Staging::GUARDED, 10_000, &[LATE_COMMIT]);
}

#[test]
fn every_protection_is_needed() {
    let all = Staging::GUARDED;
    breaks("no shared lock", Staging { shared_lock: false, ..all }, WOKEN);
    breaks("no rescan", Staging { rescan: false, ..all }, WOKEN);
    breaks("skip locked", Staging { waits: false, ..all }, ORDER);
    breaks("selected rows", Staging { deleted_only: false, ..all }, ONCE);
    breaks("plain cursor", Staging { writers: false, ..all }, NOT_SKIPPED);
}
