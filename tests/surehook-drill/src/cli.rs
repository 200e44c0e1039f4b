//! The command line: parse, run, print, exit code.
#![expect(clippy::disallowed_methods, reason = "it looks for surehook on PATH")]

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Parser, Subcommand, ValueEnum as _};
use surehook_drill::against::{Against, hook, textbook};
use surehook_drill::forge::Format;
use surehook_drill::plan::Plan;
use surehook_drill::report::{html, table};
use surehook_drill::run::{Outcome, RunOptions, run};
use surehook_drill::scenario::Scenario;
use surehook_testkit::rng::fresh_seed;

/// The audit failed, or the drill could not run.
const FAILED: u8 = 1;
/// The run was inconclusive.
const INCONCLUSIVE: u8 = 3;

/// Push with real git clients while injecting faults, then check that every push was built exactly once.
#[derive(Debug, Parser)]
#[command(
    name = "surehook-drill",
    version,
    max_term_width = 110,
    args_conflicts_with_subcommands = true,
    after_help = "Scenarios:\n  \
        acceptance       100 pushes at once while half of all requests time out: into 100 repositories, then into one\n  \
        acceptance-spread, acceptance-one     only the first or the second part\n  \
        outage           the receiver is down for 2 s or 2 min at a time\n  \
        flaky            resets, 5xx, and slow, lost or malformed responses\n  \
        kill-git         client and server git processes are killed\n  \
        kill-server      the server is killed, with or without its git processes\n  \
        kill-worker      workers are killed or suspended\n  \
        kill-receiver    the receiver and its database are killed\n  \
        kill-postgres    PostgreSQL is killed, stopped, suspended, disconnected or out of space\n  \
        restart-storm    the server is repeatedly restarted with SIGTERM\n  \
        mirror           pushes of a thousand refs\n  \
        race             many clients on one ref\n  \
        race-deletions   many clients update and delete one ref\n  \
        imported         pushes to an imported repository, over SSH and file://\n  \
        silent-drops     a fifth of the webhooks are acknowledged and dropped, while the server is killed\n  \
        everything       network, process and database faults together\n  \
        all              each scenario in turn, except race-deletions\n\n\
        Examples:\n  \
        surehook-drill\n  \
        surehook-drill everything --duration 10m --report drill.html\n  \
        surehook-drill acceptance --against naive\n\n\
        Exit codes: 0 passed, 1 failed or could not run, 2 invalid arguments, 3 inconclusive (VOID)."
)]
struct Cli {
    #[command(subcommand)]
    inner: Option<Inner>,
    /// The scenario to run (listed below)
    #[arg(value_name = "SCENARIO", default_value = "acceptance", value_parser = scenarios)]
    scenarios: Scenarios,
    /// Alternative to the SCENARIO argument
    #[arg(long = "scenario", value_name = "SCENARIO", value_parser = scenarios)]
    scenario_option: Option<Scenarios>,
    /// Seed of the fault plan [default: random, and printed]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    /// How long to push and inject faults, such as 90s or 10m [default: depends on the scenario]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    duration: Option<Duration>,
    /// Stop after this many pushes; in acceptance scenarios, the number of concurrent pushes
    #[arg(long, value_name = "N")]
    pushes: Option<usize>,
    /// The sender to test
    #[arg(long, value_enum, default_value_t = Against::Surehook, value_name = "SENDER")]
    against: Against,
    /// Add a second endpoint with this format and a branch and tag filter, and audit it too
    #[arg(long, value_enum, value_name = "FORMAT", conflicts_with = "against")]
    forge: Option<Format>,
    /// Write an HTML report
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
    /// Print JSON: one array with an object for each run
    #[arg(long)]
    json: bool,
    /// Print the fault plan without running it
    #[arg(long)]
    plan: bool,
    /// The binary to test [default: surehook next to this program, or on PATH]
    #[arg(long, value_name = "PROGRAM")]
    surehook: Option<PathBuf>,
    /// Use the built-in fault proxy even if Toxiproxy is available
    #[arg(long)]
    builtin_proxy: bool,
    /// How long to wait for deliveries after the last push
    #[arg(long, value_name = "TIME", default_value = "6m", value_parser = duration)]
    settle: Duration,
    /// Leave the timeout and the retry limits of an acceptance scenario at their defaults, and only report the time
    #[arg(long)]
    default_settings: bool,
    /// Keep the repositories, logs and build directories
    #[arg(long)]
    keep: bool,
}

/// Internal commands that the drill runs as child processes.
#[derive(Debug, Subcommand)]
enum Inner {
    /// A post-receive hook
    #[command(hide = true)]
    Hook(hook::HookArgs),
    /// The textbook outbox's worker
    #[command(hide = true)]
    TextbookWorker(textbook::WorkerArgs),
}

#[derive(Clone, Debug)]
struct Scenarios(Vec<Scenario>);

fn scenarios(text: &str) -> Result<Scenarios, String> {
    match text {
        "acceptance" => Ok(Scenarios(vec![Scenario::AcceptanceSpread, Scenario::AcceptanceOne])),
        "all" => Ok(Scenarios(Scenario::ALL.to_vec())),
        name => Scenario::from_str(name, false)
            .map(|scenario| Scenarios(vec![scenario]))
            .map_err(|_| "no such scenario; --help lists them".into()),
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    let span = text.trim().to_ascii_lowercase().parse::<jiff::Span>();
    span.and_then(|span| span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()))
        .and_then(Duration::try_from)
        .map_err(|_| "expected a duration with a unit, such as 90s, 10 min or 1h30m".into())
}

/// Runs the program.
pub(crate) fn main() -> ExitCode {
    let cli = Cli::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let result = runtime.context("cannot start the async runtime").and_then(|runtime| {
        runtime.block_on(async {
            tokio::select! {
                result = dispatch(cli) => result,
                // Dropping the run ends all that it started.
                _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
            }
        })
    });
    result.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(FAILED)
    })
}

async fn dispatch(cli: Cli) -> anyhow::Result<ExitCode> {
    match cli.inner {
        Some(Inner::Hook(args)) => return hook::run(args).await.map(|()| ExitCode::SUCCESS),
        Some(Inner::TextbookWorker(args)) => return textbook::work(args).await.map(|()| ExitCode::SUCCESS),
        None => {}
    }
    let seed = cli.seed.unwrap_or_else(fresh_seed);
    let scenarios = cli.scenario_option.clone().unwrap_or(cli.scenarios.clone()).0;
    if cli.plan {
        return print_plans(&cli, &scenarios, seed);
    }
    let surehook = find_surehook(cli.surehook.as_deref())?;
    let mut outcomes: Vec<Outcome> = Vec::new();
    for scenario in scenarios {
        let choice = RunOptions {
            scenario,
            seed,
            duration: cli.duration,
            pushes: cli.pushes,
            against: cli.against,
            forge: cli.forge,
            surehook: surehook.clone(),
            builtin_proxy: cli.builtin_proxy,
            default_settings: cli.default_settings && scenario.is_acceptance(),
            keep: cli.keep,
            settle_within: cli.settle,
            progress: !cli.json && std::io::stderr().is_terminal(),
        };
        eprintln!("{} with seed {seed}", scenario.name());
        let outcome = run(&choice).await.with_context(|| format!("{} with seed {seed}", scenario.name()))?;
        if !cli.json {
            println!("{}", table::one(&outcome));
        }
        outcomes.push(outcome);
        if let Some(report) = &cli.report {
            // Written after each run, so that a long series has partial results.
            std::fs::write(report, html::page(&outcomes))
                .with_context(|| format!("cannot write the report {}", report.display()))?;
        }
    }
    if cli.json {
        println!("{}", serde_json::to_string(&outcomes)?);
    } else if outcomes.len() > 1 {
        println!("{}", table::all(&outcomes));
    }
    let wrong = outcomes.iter().any(|outcome| !outcome.wrong.is_empty());
    let void = outcomes.iter().any(|outcome| outcome.void.is_some());
    Ok(match (wrong, void) {
        (true, _) => ExitCode::from(FAILED),
        (false, true) => ExitCode::from(INCONCLUSIVE),
        (false, false) => ExitCode::SUCCESS,
    })
}

fn print_plans(cli: &Cli, scenarios: &[Scenario], seed: u64) -> anyhow::Result<ExitCode> {
    let plan = |scenario: &Scenario| {
        let duration = cli.duration.unwrap_or(Duration::from_secs(scenario.shape().duration_s));
        Plan::new(*scenario, seed, u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    };
    let plans: Vec<Plan> = scenarios.iter().map(plan).collect();
    if cli.json {
        println!("{}", serde_json::to_string(&plans)?);
    } else {
        plans.iter().for_each(|plan| println!("{}", table::plan(plan)));
    }
    Ok(ExitCode::SUCCESS)
}

/// As named, or beside this program, or on PATH.
fn find_surehook(named: Option<&Path>) -> anyhow::Result<PathBuf> {
    if let Some(named) = named {
        if !named.is_file() {
            bail!("{} is not a file; pass the path of the surehook binary", named.display());
        }
        return Ok(std::path::absolute(named)?);
    }
    let itself = std::env::current_exe().context("cannot find the path of this program")?;
    let beside = itself.parent().map(|directory| directory.join("surehook"));
    let path = std::env::var_os("PATH").unwrap_or_default();
    let on_path = std::env::split_paths(&path).map(|directory| directory.join("surehook"));
    let found = beside.into_iter().chain(on_path).find(|file| file.is_file());
    found.context("cannot find surehook next to this program or on PATH; build it with: cargo build --package surehook")
}
