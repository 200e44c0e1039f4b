//! `benches/run alerts`: replays the histories on standard input through the rules about builds, and counts false alerts
//! and silent losses. `benches/histories/README.md` describes the data and the method.

mod first_check;
mod history;
mod replay;

use std::collections::{BTreeSet, HashSet};
use std::process::ExitCode;

use uuid::Uuid;

use self::history::{Event, Line};
use self::replay::{Learning, Mistakes};

const ROWS: [(&str, Learning); 3] = [
    ("Precedents alone", Learning::Nothing),
    ("`usual`, and nobody acts", Learning::Unattended),
    ("`--remember` for each false alert", Learning::Remembering),
];
const SINGLE_LOSSES_PERCENT: u128 = 2;
/// An outage lasts for this many pushes in every 100.
const OUTAGE_PUSHES: u128 = 15;

fn main() -> ExitCode {
    match history::read(std::io::stdin().lock()).and_then(|repositories| measure(&repositories)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("alerts: {error}; see benches/histories/README.md");
            ExitCode::FAILURE
        }
    }
}

fn measure(repositories: &[Vec<Event>]) -> Result<(), String> {
    let lines = repositories.iter().flatten().flat_map(|event| &event.lines);
    let measured = Vec::from_iter(lines.filter(|line| line.is_measured()));
    if measured.is_empty() {
        return Err("no repository has enough pushes".into());
    }

    let faults = [
        withhold(&measured, |line| draw(&line.sha()) < SINGLE_LOSSES_PERCENT),
        withhold(&measured, is_in_outage),
        withhold(&measured, |line| line.is_pull_request() && is_in_outage(line)),
    ];
    let lost = faults.each_ref().map(|lost| lost.len().to_string()).join(", ");
    println!("{} updates of {} repositories. Lost builds, by column: {lost}.\n", measured.len(), repositories.len());

    let healthy = ROWS.map(|(_, learning)| replay::run(repositories, learning, &HashSet::new()));
    println!("| | False alerts per 1,000 updates | Silent: single losses | outages | outages of pull requests |");
    println!("|---|---|---|---|---|");
    for ((name, learning), mistakes) in ROWS.iter().zip(&healthy) {
        let false_alerts: usize = mistakes.false_alerts.values().sum();
        let rate = 1000.0 * false_alerts as f64 / measured.len() as f64;
        let silent = faults.each_ref().map(|lost| silent_share(repositories, *learning, lost));
        println!("| {name} | {rate:.1} | {} |", silent.join(" | "));
    }

    print_causes(&healthy);

    let named = first_check::false_findings(repositories);
    println!("\nA first check falsely names {} of {} default branches: {named:?}", named.len(), repositories.len());
    Ok(())
}

/// The numbers of the lines that start a build and lose it.
fn withhold(lines: &[&Line], is_lost: impl Fn(&Line) -> bool) -> HashSet<u32> {
    lines.iter().filter(|line| line.starts_build && is_lost(line)).map(|line| line.number).collect()
}

/// Each repository has its outages at other times.
fn is_in_outage(line: &Line) -> bool {
    (u128::from(line.push) + draw(&line.repo)) % 100 < OUTAGE_PUSHES
}

/// A pseudorandom number below 100, which is the same in every run.
fn draw(seed: &str) -> u128 {
    Uuid::new_v5(&Uuid::nil(), seed.as_bytes()).as_u128() % 100
}

fn silent_share(repositories: &[Vec<Event>], learning: Learning, lost: &HashSet<u32>) -> String {
    if lost.is_empty() {
        return "-".into();
    }
    let silent = replay::run(repositories, learning, lost).silent_losses;
    format!("{:.1}%", 100.0 * silent as f64 / lost.len() as f64)
}

fn print_causes(rows: &[Mistakes]) {
    println!("\n| False alerts by cause | {} |", ROWS.map(|(name, _)| name).join(" | "));
    println!("|---|---|---|---|");
    for cause in BTreeSet::from_iter(rows.iter().flat_map(|row| row.false_alerts.keys())) {
        let counts = Vec::from_iter(rows.iter().map(|row| row.false_alerts.get(cause).unwrap_or(&0).to_string()));
        println!("| `{cause}` | {} |", counts.join(" | "));
    }
}
