//! The watchdog pages for a database that is down or flapping, but not for a short restart.

use std::ops::RangeInclusive;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use surehook_app::alerts::loops::LoopHealth;
use surehook_app::alerts::watchdog::{Counts, Role, Watchdog, WatchdogTask};
use surehook_core::config::file::Config;
use surehook_core::model::alerts::problem::LocalProblems;
use surehook_runtime::supervision::liveness::Liveness;
use surehook_runtime::supervision::loops::{LoopProgress, Loops};
use surehook_runtime::supervision::periodic::PeriodicTask as _;
use surehook_test_app::TestApp;
use surehook_testkit::postgres;

use super::recorder::{CATCH_UP_S, RecordingPager};
use super::{CLOCK, Seconds, check};

const CHECK_EVERY_S: Seconds = 5;
/// A database that was down for less than this in total must not page.
const HARMLESS_S: Seconds = 20;
/// One that was down for this much of the last [`WINDOW_S`] must.
const SERIOUS_S: Seconds = 45;
const WINDOW_S: Seconds = 90;
/// The longest delay of a resolve after flapping.
const FLAPPING_S: Seconds = 600;
const PAGES_MAX: usize = 3;

#[derive(Clone, Debug)]
struct Outages {
    /// How long the database is down, and then up.
    periods: Vec<(Seconds, Seconds)>,
    /// The pager responds with 500 before this time.
    pager_works_from: Seconds,
}

#[test]
fn a_flapping_database_pages() {
    check(1, outages(4..=5, 15..=15, 5..=15, 0..=0), run);
}

#[test]
fn an_outage_pages_when_the_pager_works_again() {
    check(1, outages(1..=1, 240..=300, 5..=5, 70..=100), run);
}

#[test]
#[ignore = "takes minutes"]
fn the_rules_hold_for_any_outages() {
    let restart = outages(1..=1, 5..=15, 60..=60, 0..=0);
    let flapping = outages(2..=10, 5..=25, 5..=40, 0..=0);
    check(30, prop_oneof![restart, flapping, outages(1..=8, 5..=90, 5..=120, -200..=200)], run);
}

fn outages(
    count: RangeInclusive<usize>,
    down_s: RangeInclusive<Seconds>,
    up_s: RangeInclusive<Seconds>,
    pager_works_from: RangeInclusive<Seconds>,
) -> impl Strategy<Value = Outages> {
    (vec((down_s, up_s), count), pager_works_from)
        .prop_map(|(periods, pager_works_from)| Outages { periods, pager_works_from })
}

async fn run(outages: Outages) -> Result<(), String> {
    let test = TestApp::new().await;
    let mut pager = RecordingPager::start(&test).await;
    test.execute(CLOCK).await;
    let mut watchdog = new_watchdog(&test);
    // It reads the alert endpoints while the database is up.
    watchdog.run_once(&LoopProgress::default()).await.unwrap();

    let end: Seconds = outages.periods.iter().map(|(down_s, up_s)| down_s + up_s).sum();
    for now in (0..end + FLAPPING_S + CATCH_UP_S).step_by(CHECK_EVERY_S as usize) {
        if outages.is_down(now) != outages.is_down(now - CHECK_EVERY_S) {
            println!("{now:>5} s  the database is {}", if outages.is_down(now) { "down" } else { "up" });
            allow_connections(&test, !outages.is_down(now)).await;
        }
        pager.respond_with(if now < outages.pager_works_from { 500 } else { 200 });
        test.execute(&format!("CALL test_clock.advance_to({now})")).await;
        watchdog.pass_time(Duration::from_secs(CHECK_EVERY_S.unsigned_abs()));
        watchdog.run_once(&LoopProgress::default()).await.unwrap();
        pager.read_messages(now);
        judge(&outages, &pager, now).map_err(|broken| format!("at {now} s, {broken}"))?;
        if now >= end && pager.has_caught_up(now) && pager.open_incidents().count() == 0 {
            return Ok(());
        }
    }
    Err("a page has outlasted the outages".into())
}

fn judge(outages: &Outages, pager: &RecordingPager, now: Seconds) -> Result<(), &'static str> {
    let is_explained = outages.down_s(0, now) >= HARMLESS_S;
    if pager.incidents.iter().any(|incident| !is_explained || incident.trigger["kind"] != "database_away") {
        return Err("silence: no outage explains a page");
    }
    let open = pager.open_incidents().count();
    if pager.incidents.len() > PAGES_MAX || open > 1 {
        return Err("bound: too many pages");
    }
    if !pager.has_caught_up(now) {
        return Ok(());
    }
    let resolved_at = pager.incidents.last().and_then(|incident| incident.resolved_at);
    if resolved_at == Some(now) && outages.is_down(now) {
        return Err("the page has resolved while the database is down");
    }
    let counted_from = resolved_at.unwrap_or_default().max(now - WINDOW_S);
    if open == 0 && outages.is_down(now) && outages.down_s(counted_from, now) >= SERIOUS_S {
        return Err("rule 1: no page is open");
    }
    let delay_s = if outages.periods.len() > 1 { FLAPPING_S } else { 0 };
    if open > 0 && outages.down_s(now - delay_s - 2 * CHECK_EVERY_S, now) == 0 {
        return Err("rule 2: the database has recovered, and its page is open");
    }
    Ok(())
}

impl Outages {
    fn is_down(&self, at: Seconds) -> bool {
        let mut start = 0;
        for (down_s, up_s) in &self.periods {
            if (start..start + down_s).contains(&at) {
                return true;
            }
            start += down_s + up_s;
        }
        false
    }

    /// The database changes its state only just before a check.
    fn down_s(&self, from: Seconds, to: Seconds) -> Seconds {
        (from..=to).filter(|at| at % CHECK_EVERY_S == 0 && self.is_down(*at)).map(|_| CHECK_EVERY_S).sum()
    }
}

fn new_watchdog(test: &TestApp) -> WatchdogTask {
    let config = Config { data_dir: test.data().display().to_string(), ..Config::default() };
    WatchdogTask::new(Watchdog {
        loops: LoopHealth::new(Loops::default(), Liveness::default(), &config),
        config,
        role: Role::Serve,
        to: None,
        database: test.database.clone(),
        problems: LocalProblems::default(),
        counts: Counts::default(),
    })
}

/// Ends all connections to the test's database, except the test's own.
async fn allow_connections(test: &TestApp, is_allowed: bool) {
    let name: String = test.sql.query_one("SELECT current_database()", &[]).await.unwrap().get(0);
    let admin = postgres::connect(&postgres::shared().await.url("postgres")).await;
    admin.batch_execute(&format!("ALTER DATABASE {name} ALLOW_CONNECTIONS {is_allowed}")).await.unwrap();
    let others = "pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
    test.until(&format!("(SELECT count(pg_terminate_backend(pid)) FROM {others}) = 0")).await;
}
