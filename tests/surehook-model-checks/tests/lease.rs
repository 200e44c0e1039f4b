//! Checks the model of the storage lease, and that it fails without each of its safeguards.

use surehook_model_checks::lease::{FENCED, HELD, Lease, NO_FORCE_PUSH, RESUMED};

use crate::common::{breaks, holds};

#[test]
fn only_the_active_server_records_and_no_force_push_is_invented() {
    holds("lease on copies", Lease::GUARDED, 10_000, &[HELD, RESUMED]);
    holds("lease on a shared directory", Lease { is_shared: true, ..Lease::GUARDED }, 1_000, &[RESUMED]);
}

#[test]
fn every_safeguard_is_needed() {
    let all = Lease::GUARDED;
    breaks("no epoch check", Lease { checks_epoch: false, ..all }, FENCED);
    breaks("no abort", Lease { aborts_captures: false, ..all }, FENCED);
    breaks("no marks", Lease { checks_marks: false, ..all }, NO_FORCE_PUSH);
    breaks("any reservation", Lease { checks_reservation: false, ..all }, NO_FORCE_PUSH);
}
