//! A step of a model bears the name of a function of the product: if that is renamed or goes away, the model must be looked at.

use std::path::Path;

use surehook_model_checks::capture::Action;
use surehook_model_checks::delivery::{Response, Step, staging};
use surehook_model_checks::lease;

/// What follows the name of a step in its debug text is left away; the rest is written like the name of a function.
fn function_name(step: &impl std::fmt::Debug) -> String {
    let text = format!("{step:?}");
    let name = text.split(['(', ' ', '{']).next().unwrap_or_default();
    let mut function = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() && !function.is_empty() {
            function.push('_');
        }
        function.extend(letter.to_lowercase());
    }
    function
}

fn assert_function_exists(function: &str, file: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates").join(file);
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    let begins = [format!("fn {function}("), format!("fn {function}<")];
    assert!(begins.iter().any(|begin| text.contains(begin)), "there is no function {function} in {file}");
}

#[test]
fn capture_model_steps_name_product_functions() {
    let steps = [
        (Action::ReadRefs(0), "surehook-store/src/repositories/cursors.rs"),
        (Action::ReadLog(0), "surehook-capture/src/capture/snapshot.rs"),
        (Action::ReadLoose(0), "surehook-capture/src/capture/refs.rs"),
        (Action::LogStamp(0), "surehook-capture/src/capture/snapshot.rs"),
        (Action::Confirm(0), "surehook-capture/src/capture/snapshot.rs"),
        (Action::AcceptPush(0), "surehook-capture/src/capture/accept.rs"),
        (Action::WriteHighWater(0), "surehook-capture/src/capture/directory.rs"),
        (Action::Trim, "surehook-capture/src/capture/trim.rs"),
    ];
    for (step, file) in steps {
        assert_function_exists(&function_name(&step), file);
    }
    for name in ["prepare_push", "note_push", "refs_at_risk", "pushed"] {
        assert_function_exists(name, "surehook/src/server/backend.rs");
    }
    for (name, file) in [
        ("settle", "surehook-capture/src/capture/snapshot.rs"),
        ("acquire", "surehook-git/src/ref_lock.rs"),
        ("capture_refs", "surehook-capture/src/capture/capturer.rs"),
        ("arrange", "surehook-capture/src/capture/reservation.rs"),
        ("round", "surehook-capture/src/capture/run.rs"),
        ("take", "surehook-capture/src/capture/queue.rs"),
        ("advance_refs", "surehook-store/src/repositories/cursors.rs"),
        ("move_positions", "surehook-store/src/repositories/cursors.rs"),
    ] {
        assert_function_exists(name, file);
    }
}

#[test]
fn delivery_model_steps_name_product_functions() {
    let steps = [
        (Step::Watch(0, true), "surehook-outbox/src/worker/heartbeat.rs"),
        (Step::DeclareDead(0), "surehook-outbox/src/store/lanes/workers.rs"),
        (Step::ClaimRound(0), "surehook-outbox/src/worker/claims.rs"),
        (Step::Claim(0, true), "surehook-outbox/src/store/lanes/claim.rs"),
        (Step::OwnedLanes(0), "surehook-outbox/src/store/lanes/workers.rs"),
        (Step::GiveBack(0), "surehook-outbox/src/store/lanes/workers.rs"),
        (Step::Open(0), "surehook-outbox/src/worker/handover.rs"),
        (Step::FanOut(0, 0, true), "surehook-outbox/src/store/publishing/staged/mod.rs"),
        (Step::MaySend(0, 0), "surehook-outbox/src/worker/lane/sending.rs"),
        (Step::Send(0, 0, Response::Ok), "surehook-outbox/src/worker/lane/sending.rs"),
        (Step::Record(0, 0, true), "surehook-outbox/src/store/lanes/record.rs"),
    ];
    for (step, file) in steps {
        assert_function_exists(&function_name(&step), file);
    }
    for (name, file) in [
        ("record_heartbeat", "surehook-outbox/src/worker/fence.rs"),
        ("generation", "surehook-outbox/src/worker/fence.rs"),
        ("beat", "surehook-outbox/src/store/lanes/workers.rs"),
        ("others", "surehook-outbox/src/store/lanes/workers.rs"),
        ("add", "surehook-outbox/src/worker/recorder.rs"),
        ("update_claim", "surehook-outbox/src/worker/recorder.rs"),
        ("release_unheld", "surehook-outbox/src/worker/orphans.rs"),
    ] {
        assert_function_exists(name, file);
    }
}

#[test]
fn staging_model_steps_name_product_functions() {
    for (step, file) in [
        (staging::Step::Publish, "../client/event.rs"),
        (staging::Step::FanOut(0), "publishing/staged/mod.rs"),
        (staging::Step::TryListen, "publishing/staged/connection.rs"),
        (staging::Step::StopListening, "publishing/staged/connection.rs"),
        (staging::Step::Wait, "publishing/staged/connection.rs"),
        (staging::Step::Advance, "publishing/staged/floor.rs"),
    ] {
        assert_function_exists(&function_name(&step), &format!("surehook-outbox/src/store/{file}"));
    }
}

#[test]
fn lease_model_steps_name_product_functions() {
    for (step, file) in [
        (lease::Step::Acquire(0), "surehook-store/src/installation/leases.rs"),
        (lease::Step::AbortCaptures(0), "surehook-store/src/installation/leases.rs"),
        (lease::Step::Renew(0), "surehook-store/src/installation/leases.rs"),
        (lease::Step::Lock(0), "surehook-capture/src/capture/capturer.rs"),
        (lease::Step::RuleOutStaleCopy(0), "surehook-capture/src/capture/marks.rs"),
        (lease::Step::Accept(0), "surehook-capture/src/capture/commit.rs"),
        (lease::Step::WriteHighWater(0), "surehook-capture/src/capture/directory.rs"),
    ] {
        assert_function_exists(&function_name(&step), file);
    }
}
