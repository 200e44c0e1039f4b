//! Tables for the terminal.

use comfy_table::{ContentArrangement, Table};

use super::{command, rows, seconds, word};
use crate::plan::Plan;
use crate::run::Outcome;
use crate::timeline::Happened;

fn table() -> Table {
    let mut table = Table::new();
    table.load_style(comfy_table::presets::UTF8_HORIZONTAL_ONLY).set_content_arrangement(ContentArrangement::Dynamic);
    table
}

/// One run.
pub fn one(outcome: &Outcome) -> String {
    let mut table = table();
    table.set_header([outcome.plan.scenario.name(), word(outcome).to_owned()]);
    for (name, value) in rows(outcome) {
        table.add_row([name.to_owned(), value]);
    }
    table.add_row(["fault proxy".to_owned(), outcome.proxy.clone()]);
    table.add_row(["faults, skipped".to_owned(), fault_counts(&outcome.happened)]);
    let mut text = table.to_string();
    for wrong in &outcome.wrong {
        text.push_str(&format!("\nfailed: {wrong}"));
    }
    for example in &outcome.verdict.examples {
        text.push_str(&format!("\n  {example}"));
    }
    if let Some(void) = &outcome.void {
        text.push_str(&format!("\ninconclusive: {void}"));
    }
    if let Some(kept) = &outcome.kept {
        text.push_str(&format!("\nfiles kept in {}", kept.display()));
    }
    text.push_str(&format!("\nrepeat with: {}\n", command(outcome)));
    text
}

/// All runs of a series, a line each.
pub fn all(outcomes: &[Outcome]) -> String {
    let mut table = table();
    table.set_header([
        "scenario",
        "pushes",
        "updates",
        "events",
        "lost",
        "invented",
        "out of order",
        "built",
        "built twice",
        "pending",
        "dead letters",
        "failed %",
        "drained",
        "",
    ]);
    for outcome in outcomes {
        let verdict = &outcome.verdict;
        table.add_row([
            outcome.plan.scenario.name(),
            outcome.pushes.to_string(),
            verdict.transitions.to_string(),
            verdict.events.to_string(),
            verdict.lost.to_string(),
            verdict.invented.to_string(),
            verdict.out_of_order.to_string(),
            verdict.delivered.to_string(),
            verdict.built_twice.to_string(),
            verdict.pending.to_string(),
            verdict.dead.to_string(),
            format!("{:.0}", outcome.failed_percent),
            seconds(outcome.drained_ms),
            word(outcome).to_owned(),
        ]);
    }
    table.to_string()
}

/// The schedule of faults.
pub fn plan(plan: &Plan) -> String {
    let mut table = table();
    table.set_header(["at", "for", &format!("{} with seed {}", plan.scenario.name(), plan.seed)]);
    for step in &plan.steps {
        let lasts = step.fault.lasts_ms();
        let lasts = if lasts == 0 { String::new() } else { seconds(lasts) };
        table.add_row([seconds(step.at_ms), lasts, step.fault.words()]);
    }
    table.to_string()
}

/// The numbers of injected and of skipped faults.
fn fault_counts(faults: &[Happened]) -> String {
    let skipped = faults.iter().filter(|fault| fault.is_skipped()).count();
    format!("{}, {skipped}", faults.len() - skipped)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Fault;
    use crate::timeline::Injection::{Injected, Skipped};

    #[test]
    fn a_skipped_fault_is_not_counted_as_injected() {
        let notes =
            [Injected("git-receive-pack".into()), Skipped("no git process is running"), Injected(String::new())];
        let faults = notes.map(|note| Happened { from_ms: 0, until_ms: 0, fault: Fault::KillGit, note });
        assert_eq!(fault_counts(&faults), "2, 1");
    }
}
