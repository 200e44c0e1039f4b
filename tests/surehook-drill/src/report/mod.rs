//! Formats results as terminal tables and HTML. No I/O.

pub mod html;
pub mod svg;
pub mod table;

use crate::run::Outcome;

/// Formats a duration.
fn seconds(ms: u64) -> String {
    match ms {
        0..10_000 => format!("{}.{} s", ms / 1000, ms % 1000 / 100),
        10_000..120_000 => format!("{} s", ms / 1000),
        _ => format!("{} min {} s", ms / 60_000, ms % 60_000 / 1000),
    }
}

/// The verdict in a word.
fn word(outcome: &Outcome) -> &'static str {
    match (outcome.wrong.is_empty(), &outcome.void) {
        (false, _) => "FAILED",
        (true, Some(_)) => "VOID",
        (true, None) => "passed",
    }
}

/// The result rows that all reports share.
fn rows(outcome: &Outcome) -> Vec<(&'static str, String)> {
    let (verdict, door) = (&outcome.verdict, &outcome.front_door);
    let mut rows = vec![
        ("pushes, accepted", format!("{}, {}", outcome.pushes, outcome.pushes_accepted)),
        ("ref updates", verdict.transitions.to_string()),
        ("events", verdict.events.to_string()),
        ("lost", verdict.lost.to_string()),
        ("invented", verdict.invented.to_string()),
        ("out of order", verdict.out_of_order.to_string()),
        ("changed bodies", verdict.changed.to_string()),
        ("delivered and built", verdict.delivered.to_string()),
        ("built twice", verdict.built_twice.to_string()),
        ("built before the commit existed", verdict.built_early.to_string()),
        ("still pending", verdict.pending.to_string()),
        ("dead letters, replayed", format!("{}, {}", verdict.dead, verdict.replayed)),
        (
            "requests, failed",
            format!("{}, {} ({:.0} %)", outcome.attempts.requests, outcome.attempts.failed, outcome.failed_percent),
        ),
        ("duplicate requests, 409 responses", format!("{}, {}", door.repeated, door.suppressed)),
        ("time until the last build", seconds(outcome.drained_ms)),
    ];
    if outcome.forge.is_some() {
        rows.push((
            "forge endpoint: delivered, filtered",
            format!("{}, {}", verdict.forge_delivered, verdict.forge_filtered),
        ));
    }
    if outcome.plan.scenario == crate::scenario::Scenario::SilentDrops {
        let drops = format!("{}, {}, {}", verdict.dropped, verdict.reported, verdict.undecided);
        rows.push(("dropped, reported, undecided", drops));
        rows.push(("unreported drops, false alarms", format!("{}, {}", verdict.unreported, verdict.false_alarms)));
    }
    rows
}

/// The command that repeats the run.
fn command(outcome: &Outcome) -> String {
    let against = match outcome.against {
        crate::against::Against::Surehook => "",
        crate::against::Against::Naive => " --against naive",
        crate::against::Against::Textbook => " --against textbook",
    };
    let forge = outcome.forge.map(|format| format!(" --forge {}", format.name())).unwrap_or_default();
    let plan = &outcome.plan;
    let duration = plan.duration_ms.div_ceil(1000);
    format!("./run drill {} --seed {} --duration {duration}s{against}{forge}", plan.scenario.name(), plan.seed)
}
