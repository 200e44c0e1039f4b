//! `benches/run alerts`: replays the histories on standard input through the rules about builds, and counts false alerts,
//! silent losses and held deployments. `benches/histories/README.md` describes the data and the method.

mod endpoint;
mod faults;
mod first_check;
mod gate;
mod history;
mod replay;

use std::collections::BTreeMap;
use std::process::ExitCode;

use self::faults::{Fault, lines_of};
use self::gate::{Deployments, Operator};
use self::history::Event;
use self::replay::{Learning, Mistakes};

const ROWS: [(&str, Learning); 3] = [
    ("Precedents alone", Learning::Nothing),
    ("`usual`, and nobody acts", Learning::Unattended),
    ("`--remember` for each false alert", Learning::Remembering),
];
const YEAR_S: f64 = 365.0 * 86_400.0;
/// A shorter history counts as this long, so that one page is no high rate.
const YEARS_MIN: f64 = 0.25;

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
    let updates = repositories.iter().flat_map(|events| lines_of(events)).filter(|line| line.is_measured()).count();
    if updates == 0 {
        return Err("no repository has enough pushes".into());
    }
    println!("{updates} updates of {} repositories.\n", repositories.len());

    print_deployments(repositories);
    print_false_alerts(repositories, updates);
    print_silent_losses(repositories);
    print_stopped_workflows(repositories);

    let named = first_check::false_findings(repositories);
    println!("\nA first check falsely names {} of {} default branches: {named:?}", named.len(), repositories.len());
    Ok(())
}

fn print_deployments(repositories: &[Vec<Event>]) {
    println!("| Deploy hook | Fully built heads that are held | Causes | In repositories | Only delayed | Causes |");
    println!("|---|---|---|---|---|---|");
    let healthy = Fault::default();
    for (name, operator) in [("Nobody acts", Operator::Absent), ("Each alert is dismissed", Operator::Dismissing)] {
        let each: Vec<Deployments> = repositories.iter().map(|events| gate::run(events, operator, &healthy)).collect();
        let heads = each.iter().map(|deployments| deployments.fully_built).sum();
        let held = totals(each.iter().flat_map(|deployments| &deployments.held));
        let delayed = totals(each.iter().flat_map(|deployments| &deployments.delayed));
        println!(
            "| {name} | {} | {} | {} | {} | {} |",
            exact_share(held.values().sum(), heads),
            causes(&held),
            each.iter().filter(|deployments| !deployments.held.is_empty()).count(),
            exact_share(delayed.values().sum(), heads),
            causes(&delayed)
        );
    }

    let single = Fault::single_losses(repositories);
    let each: Vec<Deployments> =
        repositories.iter().map(|events| gate::run(events, Operator::Absent, &single)).collect();
    println!(
        "\nWith single losses, {} deployments bring a push whose build was lost. In {} of them, one of its workflows has \
         not run since.\n",
        each.iter().map(|deployments| deployments.with_lost_build).sum::<usize>(),
        each.iter().map(|deployments| deployments.with_lost_workflow).sum::<usize>()
    );
}

fn print_false_alerts(repositories: &[Vec<Event>], updates: usize) {
    let healthy = Fault::default();
    let beside_bystander = Fault { has_bystander: true, ..Fault::default() };
    let rows = ROWS.map(|(name, learning)| (name, learning, &healthy));
    let rows = rows.into_iter().chain([("Nobody acts, beside a bystander", Learning::Unattended, &beside_bystander)]);

    println!(
        "| | False alerts per 1,000 updates | False pages per repository and year: median | mean | highest | Causes | \
         Fully built, and not passed at once |"
    );
    println!("|---|---|---|---|---|---|---|");
    for (name, learning, fault) in rows {
        let each = Vec::from_iter(repositories.iter().map(|events| replay::run(events, learning, fault)));
        let false_alerts = totals(each.iter().flat_map(|mistakes| &mistakes.false_alerts));
        let rate = 1000.0 * false_alerts.values().sum::<usize>() as f64 / updates as f64;
        let pages = yearly_pages(repositories, &each);
        println!("| {name} | {rate:.1} | {pages} | {} | {} |", causes(&false_alerts), held_back(&each));
    }
}

/// The median, mean and highest number over the repositories, as cells.
fn yearly_pages(repositories: &[Vec<Event>], each: &[Mistakes]) -> String {
    let mut rates = Vec::new();
    for (events, mistakes) in repositories.iter().zip(each) {
        let years = (history::measured_seconds(events) / YEAR_S).max(YEARS_MIN);
        rates.push(mistakes.false_pages as f64 / years);
    }
    rates.sort_by(f64::total_cmp);

    let mean = rates.iter().sum::<f64>() / rates.len() as f64;
    format!("{:.1} | {mean:.1} | {:.1}", rates[rates.len() / 2], rates[rates.len() - 1])
}

fn held_back(each: &[Mistakes]) -> String {
    let built: usize = each.iter().map(|mistakes| mistakes.fully_built).sum();
    let held: usize = each.iter().map(|mistakes| mistakes.held_back).sum();
    exact_share(held, built)
}

/// Adds up the counts of each cause.
fn totals<'a>(counts: impl Iterator<Item = (&'a String, &'a usize)>) -> BTreeMap<&'a str, usize> {
    let mut totals = BTreeMap::new();
    for (cause, count) in counts {
        *totals.entry(cause.as_str()).or_default() += count;
    }
    totals
}

fn causes(totals: &BTreeMap<&str, usize>) -> String {
    let causes: Vec<String> = totals.iter().map(|(cause, count)| format!("`{cause}` {count}")).collect();
    causes.join(", ")
}

fn print_silent_losses(repositories: &[Vec<Event>]) {
    println!("\n| Kind of loss | Lost builds | Silent: nobody acts | with `--remember` for each false alert |");
    println!("|---|---|---|---|");

    let single = Fault::single_losses(repositories);
    for (name, fault) in [
        ("Single losses", single.clone()),
        ("Outages", Fault::outages(repositories)),
        ("Outages of pull requests", Fault::outages_of_pull_requests(repositories)),
        ("Single losses beside a bystander", Fault { has_bystander: true, ..single.clone() }),
        ("Single losses beside `pull_request_target`", Fault { keeps_base_runs: true, ..single }),
    ] {
        let cases = Vec::from_iter(repositories.iter().map(|events| (events, &fault)));
        print_silent_row(name, fault.lost.len(), &cases);
    }

    let faults = Vec::from_iter(repositories.iter().map(|events| Fault::stopped_directories(events)));
    let mut cases = Vec::new();
    for (events, faults) in repositories.iter().zip(&faults) {
        cases.extend(faults.iter().map(|fault| (events, fault)));
    }
    let lost = cases.iter().map(|(_, fault)| fault.lost.len()).sum();
    print_silent_row(&format!("One of {} directories stops", cases.len()), lost, &cases);
}

fn print_silent_row(name: &str, lost: usize, cases: &[(&Vec<Event>, &Fault)]) {
    let shares = [Learning::Unattended, Learning::Remembering].map(|learning| {
        share(cases.iter().map(|(events, fault)| replay::run(events, learning, fault).silent_losses).sum(), lost)
    });
    println!("| {name} | {lost} | {} |", shares.join(" | "));
}

fn print_stopped_workflows(repositories: &[Vec<Event>]) {
    let mut each = Vec::new();
    for events in repositories {
        let faults = Fault::stopped_workflows(events);
        each.extend(faults.iter().map(|fault| replay::run(events, Learning::Unattended, fault)));
    }

    let warned = each.iter().filter(|mistakes| mistakes.is_stop_reported).count();
    let noticed = each.iter().filter(|mistakes| mistakes.is_stop_reported || mistakes.reported_losses > 0).count();
    println!(
        "\nOf {} stopped workflows, {} get a warning, and {} a warning or a missing build.",
        each.len(),
        share(warned, each.len()),
        share(noticed, each.len())
    );
}

fn share(part: usize, whole: usize) -> String {
    if whole == 0 { "-".into() } else { format!("{:.1}%", 100.0 * part as f64 / whole as f64) }
}

fn exact_share(part: usize, whole: usize) -> String {
    format!("{:.2}% ({part} of {whole})", 100.0 * part as f64 / whole.max(1) as f64)
}
