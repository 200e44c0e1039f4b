//! Records what surehook says about a delivery in each state, what it offers, and how it responds to each action.
//!
//! `recorded/` has one file for each purpose of an endpoint. After a change, write them again and review the difference:
//! `UPDATE_DOCS=1 cargo test -p surehook-web outcomes::`
//!
//! Everything is read from the API and the dashboard, and every action starts from the same saved state.
//!
//! | File | Job |
//! |---|---|
//! | `stage.rs` | An installation with one endpoint, whose clock and worker move only on request |
//! | `states.rs`, `steps.rs` | Bring a delivery into each state |
//! | `row.rs` | Records one state |
//! | `commands.rs` | Performs a command line through the API |
//! | `html.rs`, `json.rs` | Turn pages and responses into lines of text |

mod commands;
mod html;
mod json;
mod row;
mod stage;
mod states;
mod steps;

use serde_json::{Value, json};

use self::commands::Actor;
use self::stage::{Source, Stage};
use self::states::State::{self, *};
use crate::support::test_app;

const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/outcomes/recorded");
const LEGEND: &str = "\
THIS is the delivery that a row is about, and D1, D2 are the endpoint's other deliveries. A and B are commits on main.
Fields that are null, false, 0 or empty are left out. A `+` marks an action that a page or a sentence has offered.
";

async fn record(name: &str, source: Source, settings: Value, states: &[State]) {
    let test = test_app().await;
    let mut stage = Box::pin(Stage::new(&test, source, settings.clone())).await;

    let mut current = format!("The endpoint `hook` has the settings {settings}.\n{LEGEND}");
    for &state in states {
        Box::pin(steps::arrange(&mut stage, state)).await;
        current += &format!("\n==== {name}: {state:?} ====\n");
        current += &Box::pin(row::record(&stage, state)).await;
    }
    compare(name, &current);
}

fn compare(name: &str, current: &str) {
    let path = format!("{RECORDED}/{name}.txt");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, current).unwrap();
    }

    let rows = current.split("\n==== ");
    let disagreeing: Vec<&str> = rows.filter(|row| row.contains(row::DISAGREES)).collect();
    assert!(disagreeing.is_empty(), "an offered action was refused:\n{}", disagreeing.join("\n"));

    let stored = std::fs::read_to_string(&path).unwrap();
    let difference = stored.lines().zip(current.lines()).find(|(stored, current)| stored != current);
    assert!(stored == current, "{difference:#?}\nrun: UPDATE_DOCS=1 cargo test -p surehook-web outcomes::");
}

#[tokio::test]
async fn an_ordinary_endpoint() {
    let states = [
        Queued,
        NoWorker,
        InFlight,
        LeaseExpired,
        Unavailable,
        Rejected,
        BehindRejected,
        Blocking,
        BehindBlocking,
        Parked,
        Paused,
        Gone,
        Delivered,
        DeliveredThenPaused,
        DeliveredThenOutdated,
        RejectedUntilDead,
        DeadThenPaused,
        DeadThenOutdated,
        DeadThenRemoved,
        DeadThenExpired,
        Dismissed,
        Replaying,
        Replayed,
        ReplayedWithNewId,
        Skipped,
        Cancelled,
    ];
    record("ordinary", Source::Pushes, json!({ "repository": "*" }), &states).await;
}

#[tokio::test]
async fn an_endpoint_that_expects_builds() {
    let settings = json!({ "repository": "*", "expect_status": "ci/*", "expect_within_s": 3600 });
    let states = [
        BuildAwaited,
        BuildRunning,
        BuildPassed,
        BuildFailed,
        BuildCancelled,
        BuildCovered,
        BuildMissing,
        BuildMissingThenOutdated,
        BuildMissingThenPaused,
        BuildMissingThenResent,
        BuildMissingThenDead,
        BuildDismissed,
    ];
    record("builds", Source::Pushes, settings, &states).await;
}

#[tokio::test]
async fn an_endpoint_that_rescues() {
    let settings = json!({ "repository": "*", "expect_status": "ci/*", "expect_within_s": 3600, "send": "if-missing" });
    let states = [
        Queued,
        Paused,
        Skipped,
        BuildAwaited,
        BuildPassed,
        Rescued,
        RescuedThenPassed,
        RescuedThenMissing,
        RescueRejected,
    ];
    record("rescue", Source::Pushes, settings, &states).await;
}

#[tokio::test]
async fn an_endpoint_that_only_alerts() {
    let settings = json!({ "repository": "*", "expect_status": "ci/*", "expect_within_s": 3600, "send": "never" });
    let states = [Queued, BuildAwaited, BuildFailed, BuildMissing, BuildMissingThenOutdated, BuildMissingWithoutUrl];
    record("alert-only", Source::Pushes, settings, &states).await;
}

#[tokio::test]
async fn a_hook_that_deploys_the_latest_push() {
    let settings = json!({ "repository": "*", "branches": ["main"], "send": "latest" });
    let states = [
        Queued,
        Rejected,
        AwaitingTimeout,
        Paused,
        PausedWithNewer,
        ResumedWithNewer,
        Delivered,
        DeliveredThenOutdated,
        RolledBack,
        Dead,
        DeadThenOutdated,
        Skipped,
        Cancelled,
    ];
    record("latest", Source::Pushes, settings, &states).await;
}

#[tokio::test]
async fn a_hook_that_deploys_what_has_passed() {
    let settings = json!({
        "repository": "*", "branches": ["main"], "send": "if-passed", "expect_status": "ci/test", "expect_builds": "all",
    });
    let states =
        [Paused, BuildAwaited, BuildRunning, BuildPassed, BuildFailed, BuildCovered, BuildMissing, PassedThenDead];
    record("if-passed", Source::Pushes, settings, &states).await;
}

#[tokio::test]
async fn an_endpoint_for_alerts() {
    let states = [Queued, Unavailable, Paused, Delivered, Dead, StaleAlert];
    record("alerts", Source::Alerts, json!({ "alerts": true }), &states).await;
}

#[tokio::test]
async fn an_unordered_endpoint_of_an_application() {
    let settings = json!({ "repository": "acme/*", "event_types": ["order.*"], "ordered": false });
    record("application", Source::Orders, settings, &[Delivered, Dead, DeadThenOutdated]).await;
}

#[tokio::test]
async fn a_customers_endpoint() {
    let states = [
        Queued,
        Rejected,
        Blocking,
        Paused,
        PausedByOwner,
        Gone,
        Delivered,
        DeliveredThenPaused,
        Dead,
        Dismissed,
        Skipped,
        NeverSent,
        Cancelled,
    ];
    record("customer", Source::Orders, json!({ "owner": "acme" }), &states).await;
}

/// Nothing is sent in this test. A customer cannot add a loopback address, so its host is one that never resolves.
#[tokio::test]
async fn new_endpoints() {
    let test = test_app().await;
    let mut stage = Box::pin(Stage::new(&test, Source::Orders, json!({ "owner": "acme" }))).await;
    stage.reset().await;
    stage.set(json!({ "url": "https://acme.invalid/orders" })).await;
    test.create_repository("app").await;

    let mut current = "The endpoint `hook` of the customer acme has the URL https://acme.invalid/orders.\n".to_owned();
    current +=
        "The repository `app` is hosted. Each command starts from the state that the one before it has left.\n\n";
    for (actor, command) in [
        (Actor::Administrator, "endpoint pause hook"),
        (Actor::Owner, "endpoint add same-host https://acme.invalid/other"),
        (Actor::Owner, "endpoint add other-host https://elsewhere.invalid/orders"),
        (Actor::Owner, "endpoint remove hook"),
        (Actor::Administrator, "endpoint add only-alerts https://ci.invalid/ --repo app --send never"),
    ] {
        let response = commands::perform(&stage, actor, command).await.unwrap();
        current += &format!("{actor:?}: {command}\n    {}\n", response.text);
    }
    compare("new-endpoints", &current);
}
