//! Runs one scenario: starts the stack, pushes under faults, waits for delivery, and audits.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use surehook_testkit::rng::SeededRng;
use surehook_testkit::try_eventually;

use crate::against::Against;
use crate::collect::settle;
use crate::faults::{execute_plan, start_timeouts, stop_timeouts};
use crate::forge::Format;
use crate::http::exchange;
use crate::load::{Load, many, once};
use crate::minimum::{Work, shortfall};
use crate::plan::{Fault, Plan};
use crate::scenario::{Scenario, Shape};
use crate::stack::gate::Passed;
use crate::stack::{Stack, StackOptions};
use crate::store::Attempts;
use crate::timeline::{Happened, Injection, Sample, Timeline};
use crate::verdict::Verdict;

/// An acceptance run with a lower failure rate is inconclusive.
const FAILED_PERCENT_MIN: f64 = 40.0;
/// An acceptance run is to be delivered within this time.
const DELIVERED_WITHIN_MS: u64 = 300_000;
const GET_WITHIN: Duration = Duration::from_secs(30);

/// The options of a run.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The scenario.
    pub scenario: Scenario,
    /// The seed of the plan.
    pub seed: u64,
    /// The duration of pushes and faults.
    pub duration: Option<Duration>,
    /// How many pushes.
    pub pushes: Option<usize>,
    /// The sender under test.
    pub against: Against,
    /// The format of a second, filtered endpoint.
    pub forge: Option<Format>,
    /// The program `surehook`.
    pub surehook: PathBuf,
    /// Take the testkit's fault proxy.
    pub builtin_proxy: bool,
    /// The endpoint has no options, and delivery has no time limit.
    pub default_settings: bool,
    /// Keep the working directory.
    pub keep: bool,
    /// How long to wait for the end of all deliveries.
    pub settle_within: Duration,
    /// Show a progress bar on standard error.
    pub progress: bool,
}

/// The result of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Outcome {
    /// The plan.
    pub plan: Plan,
    /// The sender under test.
    pub against: Against,
    /// The format of a second, filtered endpoint.
    pub forge: Option<Format>,
    /// Which fault proxy it was.
    pub proxy: String,
    /// Pushes begun.
    pub pushes: usize,
    /// Pushes that git called successful.
    pub pushes_accepted: usize,
    /// The audit's findings.
    pub verdict: Verdict,
    /// The sender's own count of its requests.
    pub attempts: Attempts,
    /// The percentage of failed requests, by the sender's count.
    pub failed_percent: f64,
    /// The gateway's request counts.
    pub front_door: Passed,
    /// When the last delivery and the last build had ended, from the first push on.
    pub drained_ms: u64,
    /// The injected faults.
    pub happened: Vec<Happened>,
    /// Progress over time.
    pub samples: Vec<Sample>,
    /// The reason that the run is inconclusive, if it is.
    pub void: Option<String>,
    /// The failed checks.
    pub wrong: Vec<String>,
    /// The working directory, if it was kept.
    pub kept: Option<PathBuf>,
}

/// Runs a plan to its end.
pub async fn run(choice: &RunOptions) -> anyhow::Result<Outcome> {
    let mut shape = choice.scenario.shape();
    if choice.default_settings {
        shape.endpoint.clear();
    }
    let duration = choice.duration.unwrap_or(Duration::from_secs(shape.duration_s));
    let plan = Plan::new(choice.scenario, choice.seed, u64::try_from(duration.as_millis())?);
    let bar = bar(choice, duration);
    let mut rng = SeededRng::new(choice.seed);
    let wanted = StackOptions {
        against: choice.against,
        surehook: choice.surehook.clone(),
        scenario: choice.scenario,
        shape: &shape,
        builtin_proxy: choice.builtin_proxy,
    };
    let mut stack = Stack::start(wanted, rng.split(), |words| bar.set_message(words.to_owned())).await?;
    if let Some(format) = choice.forge {
        stack.add_forge_endpoint(format, &shape, rng.split()).await?;
    }
    if choice.scenario == Scenario::SilentDrops {
        stack.start_dropping(rng.split()).await?;
    }
    let load = Load { pushes_max: choice.pushes.filter(|_| shape.clients_each > 0).unwrap_or(0), ..Load::default() };
    let timeline = Timeline::default();
    let show = |sample: &Sample| {
        bar.set_position(timeline.now_ms().min(bar.length().unwrap_or(0)));
        bar.set_message(words(sample, &load));
    };
    let working = async {
        let tries = if shape.clients_each == 0 {
            start_timeouts(&stack, 50).await?;
            once(&stack, &load, choice.pushes.unwrap_or(shape.pushes), || timeline.begin()).await
        } else {
            timeline.begin();
            let ending = async {
                tokio::time::sleep(duration).await;
                load.over.store(true, Ordering::SeqCst);
            };
            let pushing = async {
                let tries = many(&stack, &load, &shape, rng.split()).await;
                load.over.store(true, Ordering::SeqCst);
                tries
            };
            // The run also ends when the clients finish early.
            let pushing = async {
                let (mut ending, mut pushing) = (std::pin::pin!(ending), std::pin::pin!(pushing));
                tokio::select! {
                    () = &mut ending => pushing.await,
                    tries = &mut pushing => tries,
                }
            };
            let (tries, faults) = tokio::join!(pushing, execute_plan(&plan, &stack, &load, &timeline));
            faults.context("cannot inject or recover from a fault")?;
            tries
        };
        let pushing_ms = timeline.now_ms().min(plan.duration_ms);
        let settled = settle(&stack, &tries, choice.settle_within, |verdict| {
            bar.set_position(bar.length().unwrap_or(0));
            bar.set_message(format!("settling: {} of {} built", verdict.delivered, verdict.events));
        })
        .await?;
        if choice.scenario.is_acceptance() {
            stop_timeouts(&stack).await?;
            let fault = Fault::Timeouts { percent: 50, for_ms: plan.duration_ms };
            timeline.note(Happened {
                from_ms: 0,
                until_ms: timeline.now_ms(),
                fault,
                note: Injection::Injected(String::new()),
            });
        }
        anyhow::Ok((settled, pushing_ms))
    };
    let settled = tokio::select! {
        settled = working => settled,
        never = timeline.watch(&stack, &load, show) => never,
    };
    let (settled, pushing_ms) = match settled {
        Ok(settled) => settled,
        Err(error) => {
            let left = stack.close(true).await;
            let left = left.map(|directory| directory.display().to_string()).unwrap_or_default();
            return Err(error.context(format!("the run was aborted; its logs are in {left}")));
        }
    };
    let (happened, samples) = timeline.snapshot();
    let mut outcome = Outcome {
        against: choice.against,
        forge: choice.forge,
        proxy: stack.proxy.is.clone(),
        pushes: load.pushes.load(Ordering::SeqCst),
        pushes_accepted: load.succeeded.load(Ordering::SeqCst),
        failed_percent: settled.attempts.failed_percent(),
        verdict: settled.verdict,
        attempts: settled.attempts,
        front_door: stack.gate.passed(),
        drained_ms: drained_ms(&samples),
        happened,
        samples,
        void: None,
        wrong: Vec::new(),
        kept: None,
        plan,
    };
    outcome.void = void(&outcome, &shape, pushing_ms);
    outcome.wrong = wrong(&outcome, &stack, choice).await;
    outcome.kept = stack.close(choice.keep).await;
    bar.finish_and_clear();
    Ok(outcome)
}

fn bar(choice: &RunOptions, duration: Duration) -> ProgressBar {
    if !choice.progress {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
    let style = ProgressStyle::with_template("{prefix} [{bar:30}] {elapsed_precise} {msg}");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()).progress_chars("=> "));
    bar.set_prefix(choice.scenario.name());
    bar.enable_steady_tick(Duration::from_millis(250));
    bar
}

fn words(sample: &Sample, load: &Load) -> String {
    let shown = |value: Option<i64>| value.map_or_else(|| "?".to_owned(), |value| value.to_string());
    let state = if load.is_over() { ", no more pushes" } else { "" };
    format!(
        "{} pushes, {} events, {} pending, {} built{state}",
        sample.pushes,
        shown(sample.events),
        shown(sample.pending),
        shown(sample.built)
    )
}

/// The time after which the backlog stayed empty.
fn drained_ms(samples: &[Sample]) -> u64 {
    let idle = |sample: &Sample| sample.pending == Some(0) && sample.to_build == Some(0);
    let busy = samples.iter().rposition(|sample| !idle(sample));
    let first_idle = busy.map_or(0, |at| at + 1);
    samples.get(first_idle).or(samples.last()).map_or(0, |sample| sample.at_ms)
}

fn void(outcome: &Outcome, shape: &Shape, pushing_ms: u64) -> Option<String> {
    if outcome.verdict.transitions == 0 {
        return Some("no ref was updated".into());
    }
    if outcome.forge.is_some() && outcome.verdict.forge_delivered == 0 {
        return Some("no event reached the forge-format endpoint".into());
    }
    if outcome.plan.scenario == Scenario::SilentDrops && outcome.verdict.reported + outcome.verdict.unreported == 0 {
        return Some("no drop was left uncovered".into());
    }
    if !outcome.plan.scenario.is_acceptance() {
        let work = Work { pushing_ms, pushes_accepted: outcome.pushes_accepted, happened: &outcome.happened };
        return shortfall(&outcome.plan, shape, &work);
    }

    // An acceptance run fails unless all of its pushes are accepted, and its one fault is measured by its effect.
    let share = outcome.failed_percent;
    (outcome.against != Against::Naive && share < FAILED_PERCENT_MIN)
        .then(|| format!("only {share:.0} % of the requests failed; the scenario needs {FAILED_PERCENT_MIN} %"))
}

async fn wrong(outcome: &Outcome, stack: &Stack, choice: &RunOptions) -> Vec<String> {
    let verdict = &outcome.verdict;
    let mut wrong: Vec<String> = Vec::new();
    for (name, count) in verdict.wrong() {
        if count > 0 {
            wrong.push(format!("{count} {name}"));
        }
    }
    if outcome.plan.scenario.is_acceptance() {
        if verdict.dead + verdict.replayed > 0 {
            wrong.push(format!("{} dead", verdict.dead + verdict.replayed));
        }
        if outcome.pushes_accepted < outcome.pushes {
            wrong.push(format!("{} of {} pushes were accepted", outcome.pushes_accepted, outcome.pushes));
        }
        if outcome.drained_ms > DELIVERED_WITHIN_MS && !choice.default_settings {
            wrong.push(format!("it took {} s to deliver", outcome.drained_ms / 1000));
        }
    }
    let ended = stack.ended_by_themselves().await;
    if !ended.is_empty() {
        wrong.push(format!("exited unexpectedly: {}", ended.join(", ")));
    }
    if stack.against == Against::Surehook {
        // A scrape fails if the database is slow, or if it gets a connection that a fault has broken.
        let is_zero = async || {
            let scrape = exchange(&stack.server_address(), "GET", "/metrics", &[], b"", GET_WITHIN).await.ok()?;
            scrape.body.lines().any(|line| line == "outbox_pending_count 0").then_some(())
        };
        if try_eventually(GET_WITHIN, is_zero).await.is_none() {
            wrong.push("outbox_pending_count is not 0, or cannot be read".into());
        }
    }
    wrong
}
