//! Checks the capture model, that removing a guard breaks a property, and the documented limits.
//! Prints what each walk took, and each story that breaks a property, with `--nocapture`.

use surehook_model_checks::capture::properties::{
    ALL_CAPTURED, CAPTURED_AFTER_KILL, CAPTURED_AGAIN, GUESSED, INVENTED, LOST, NUMBERS, VERDICT, nothing_is_lost,
};
use surehook_model_checks::capture::{Bounds, CaptureModel};
use surehook_model_checks::checker::find;

fn with(change: impl Fn(&mut CaptureModel)) -> CaptureModel {
    let mut model = CaptureModel::new(Bounds::CALM);
    change(&mut model);
    model
}

fn holds(run: &str, states_min: usize, reached: &[&str], change: impl Fn(&mut CaptureModel)) {
    crate::common::holds(run, with(change), states_min, reached);
}

fn breaks(run: &str, property: &'static str, change: impl Fn(&mut CaptureModel)) {
    crate::common::breaks(run, with(change), property);
}

#[test]
fn properties_hold_without_faults() {
    holds("calm", 13_000, &[ALL_CAPTURED], |m| m.bounds.at_once = 3);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_server_git_and_database_failures() {
    holds("faults", 320_000, &[ALL_CAPTURED, CAPTURED_AFTER_KILL], |m| {
        (m.bounds.at_once, m.bounds.kills_of_server, m.bounds.kills_of_git, m.bounds.outages) = (3, 1, 1, 1);
    });
}

#[test]
fn properties_hold_with_two_server_failures() {
    holds("two kills", 97_000, &[ALL_CAPTURED, CAPTURED_AFTER_KILL], |m| m.bounds.kills_of_server = 2);
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_four_pushes_three_concurrent() {
    holds("four pushes", 390_000, &[ALL_CAPTURED, CAPTURED_AFTER_KILL], |m| {
        (m.bounds.pushes, m.bounds.at_once, m.bounds.values) = (4, 3, 0);
        (m.bounds.kills_of_server, m.bounds.kills_of_git) = (1, 1);
    });
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_with_two_capturing_processes() {
    holds("two capturers", 240_000, &[ALL_CAPTURED], |m| m.bounds.capturers = 2);
    holds("two capturers, faults", 200_000, &[ALL_CAPTURED, CAPTURED_AFTER_KILL], |m| {
        (m.bounds.pushes, m.bounds.capturers, m.bounds.kills_of_server, m.bounds.outages) = (2, 2, 1, 1);
    });
}

#[test]
fn properties_hold_while_captured_reflog_entries_are_trimmed() {
    holds("trims", 36_000, &[ALL_CAPTURED], |m| {
        (m.bounds.pushes, m.bounds.values, m.bounds.trims, m.bounds.kills_of_git) = (4, 0, 1, 1);
    });
}

#[test]
fn properties_hold_after_a_restore_without_deletions() {
    holds("restore", 13_000, &[ALL_CAPTURED, CAPTURED_AGAIN], |m| (m.bounds.restores, m.bounds.deletions) = (1, false));
    holds("restore, faults", 94_000, &[ALL_CAPTURED, CAPTURED_AGAIN, CAPTURED_AFTER_KILL], |m| {
        (m.bounds.restores, m.bounds.deletions, m.bounds.kills_of_server) = (1, false, 1);
    });
}

#[test]
fn without_the_cursor_check_two_processes_capture_an_update_twice() {
    breaks("no cursor check", INVENTED, |m| (m.bounds.capturers, m.guards.cursor_check) = (2, false));
}

/// Its step is told all the same, as a bridge over a gap, without who and when.
#[test]
fn advancing_the_offset_over_skipped_entries_loses_a_reflog_entry() {
    breaks("the place moves", GUESSED, |m| m.guards.offset_stays = false);
}

#[test]
fn without_rereading_the_reflog_updates_are_invented_and_lost() {
    breaks("one look", INVENTED, |m| m.guards.log_is_reread = false);
    breaks("one look", LOST, |m| m.guards.log_is_reread = false);
}

#[test]
fn deletion_before_capture_loses_updates() {
    breaks("deletions do not wait", LOST, |m| m.guards.capture_before_deletion = false);
}

#[test]
fn deletion_without_an_old_value_loses_updates() {
    breaks("blind deletions", LOST, |m| (m.guards.deletion_names_value, m.guards.deletion_is_alone) = (false, false));
}

#[test]
fn trimming_uncaptured_entries_loses_updates() {
    breaks("trims too much", LOST, |m| (m.bounds.trims, m.guards.trim_only_captured) = (1, false));
}

#[test]
fn joining_a_running_capture_reports_success_too_early() {
    breaks("joins a run", VERDICT, |m| m.guards.turn_begins_after_call = false);
    breaks("joins a run", LOST, |m| m.guards.turn_begins_after_call = false);
}

#[test]
fn without_the_high_water_mark_a_restore_reuses_sequence_numbers() {
    breaks("no high-water mark", NUMBERS, |m| (m.bounds.restores, m.guards.high_water) = (1, false));
}

/// Between the capture and git's deletion, other pushes move the ref away and back.
#[test]
fn without_the_ref_lock_a_deletion_erases_updates() {
    holds("away and back, locked", 10_000, &[ALL_CAPTURED], |m| m.bounds.pushes = 4);
    breaks("away and back", LOST, |m| (m.bounds.pushes, m.guards.deletion_is_alone) = (4, false));
}

#[test]
#[ignore = "long: more than 300,000 states"]
fn properties_hold_when_a_ref_is_moved_and_reverted_before_its_deletion() {
    holds("away and back, deleted alone", 490_000, &[ALL_CAPTURED], |m| {
        (m.bounds.pushes, m.bounds.kills_of_server, m.bounds.kills_of_git) = (4, 1, 1);
    });
}

/// The new reflog then begins with the same line as the old one.
#[test]
fn a_ref_can_be_recreated_within_one_second() {
    let fast = |m: &mut CaptureModel| (m.world.one_second, m.bounds.kills_of_server, m.bounds.outages) = (true, 1, 1);
    holds("one second", 10_000, &[ALL_CAPTURED], fast);
    breaks("one second, no ref lock", LOST, |m| (m.world.one_second, m.guards.deletion_is_alone) = (true, false));
    breaks("one second, recreation does not wait", LOST, |m| {
        fast(m);
        m.guards.recreation_waits = false;
    });
}

/// While the reflog is read it is replaced by one with the same inode and length.
#[test]
fn open_reflog_is_not_confused_with_its_replacement() {
    let reused = |m: &mut CaptureModel| (m.world.inodes_are_reused, m.guards.deletion_is_alone) = (true, false);
    holds("logs are held open", 6_800, &[ALL_CAPTURED], reused);
    breaks("logs are closed", INVENTED, |m| {
        reused(m);
        m.guards.log_is_held_open = false;
    });
}

/// A capture that gives up on a changing ref still returns Ok. Only a push that takes no ref lock can cause that.
#[test]
fn a_deletion_is_refused_while_its_ref_is_unsettled() {
    let busy = |m: &mut CaptureModel| {
        (m.bounds.at_once, m.bounds.kills_of_git, m.world.rereads_run_out) = (3, 1, true);
        m.guards.deletion_is_alone = false;
    };
    holds("looks run out, deletions wait", 27_000, &[ALL_CAPTURED], busy);
    breaks("looks run out", LOST, |m| {
        busy(m);
        m.guards.deletion_waits_for_settled = false;
    });
}

/// The reflog is gone with the ref, and so is the database that had its events. Listed in docs/reference/guarantees.md.
#[test]
fn deletion_between_backup_and_restore_loses_updates_as_documented() {
    breaks("deleted before the restore", LOST, |m| m.bounds.restores = 1);
}

/// The server dies between the commit and the mark; then an older database is restored.
#[test]
fn the_reservation_covers_a_commit_without_its_mark() {
    let unmarked = |m: &mut CaptureModel| {
        (m.bounds.at_once, m.bounds.restores, m.bounds.kills_of_server) = (1, 1, 1);
    };
    // Only the numbers are checked: with deletions, a restore can lose events.
    assert!(find("numbers are reserved", with(unmarked), NUMBERS).is_none());
    breaks("no reservation", NUMBERS, |m| {
        unmarked(m);
        m.guards.numbers_are_reserved = false;
    });
}

/// A state in which the line of a step is missing, which no way leads to.
#[test]
fn loss_check_fails_for_a_missing_reflog_entry() {
    use stateright::Model as _;
    let model = with(|_| ());
    let mut state = model.init_states().remove(0);
    assert!(nothing_is_lost(&model, &state));
    state.history = vec![(0, 1), (1, 2)];
    state.disk.value = 2;
    assert!(!nothing_is_lost(&model, &state));
}
