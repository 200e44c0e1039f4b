//! Provokes each kind of problem, and repairs it.

use std::path::Path;

use surehook_core::model::alerts::problem::Kind;

use super::cases::CASES;
use super::site::Site;
use super::support::{Observer, expect_alert};

/// These cannot be stored as alerts. The watchdog's tests provoke them.
const UNSTORED: [&str; 2] = ["database_away", "database_unwritable"];

/// The lines of the tests in this directory that call `assert_reported`.
fn own_tests(directory: &Path) -> String {
    let of_entry = |path: &Path| {
        if path.is_dir() {
            return own_tests(path);
        }
        let text = std::fs::read_to_string(path).unwrap_or_default();
        text.lines().filter(|line| line.contains("assert_reported(")).collect()
    };
    directory.read_dir().unwrap().map(|entry| of_entry(&entry.unwrap().path())).collect()
}

#[test]
fn each_kind_that_alerts_has_a_case_or_its_own_test() {
    let mut kinds = Vec::from_iter(Kind::ALL.iter().filter(|kind| kind.severity().is_some()).map(|kind| kind.name()));
    let manifest_directory = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tests = ["tests", "../surehook-web/tests"].map(|tests| own_tests(&manifest_directory.join(tests))).concat();
    kinds.retain(|kind| CASES.iter().all(|case| case.kind != *kind) && !tests.contains(&format!("\"{kind}\"")));
    assert_eq!(kinds, UNSTORED, "add a case to cases.rs, or a test that calls assert_reported");
}

/// Where a problem must appear and clear.
#[derive(Clone, Copy)]
enum Places {
    Alerts,
    /// Also `doctor`, the dashboard and the metrics.
    Everywhere,
}

#[tokio::test]
async fn each_kind_of_problem_opens_and_resolves_its_alert() {
    provoke_and_repair(Places::Alerts).await;
}

#[tokio::test]
#[ignore = "long: runs doctor four times for each case"]
async fn each_kind_of_problem_appears_and_clears_everywhere() {
    provoke_and_repair(Places::Everywhere).await;
}

async fn provoke_and_repair(places: Places) {
    let mut site = Site::start("[alerts]\nevery_s = 1\n[watchdog]\nevery_s = 1").await;
    // Some repairs put a time far in the future.
    site.world.set_loop_interval("clock", crate::world::NEVER);
    for case in CASES {
        for (script, is_present) in [(case.provoke, true), (case.repair, false)] {
            if script.starts_with("#stop worker") {
                let mut worker = site.worker.take().unwrap();
                worker.signal("TERM");
                worker.ended().await;
            } else if script.starts_with("#start worker") {
                site.start_worker();
            }
            site.run(script);
            match places {
                Places::Alerts => expect_alert(&site.world, case.kind, is_present).await,
                Places::Everywhere => Observer::new(&site.world, &site.server).expect(case.kind, is_present).await,
            }
            if is_present {
                let sql = format!(
                    "SELECT least(count(*), 1) FROM alerts WHERE kind = '{}' AND resolved_at IS NULL AND strpos(details, $${}$$) > 0",
                    case.kind, case.details
                );
                site.world.until(case.details, &sql).await;
            }
        }
    }
}
