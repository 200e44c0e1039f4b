//! Injects the faults of a plan on schedule, and recovers from them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use rustix::process::Signal;
use serde_json::json;
use surehook_testkit::rng::SeededRng;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use crate::against::Against;
use crate::load::Load;
use crate::pacing::Pacer;
use crate::plan::{Component, Fault, Plan};
use crate::stack::Stack;
use crate::stack::process::{Seen, descendants, processes, send};
use crate::timeline::Injection::{self, Injected, Skipped};
use crate::timeline::{Happened, Timeline};

/// The limit for a graceful shutdown, with allowance for a busy machine.
const SOFT_STOP_WITHIN: Duration = Duration::from_secs(30);
const POLL_FOR_END_EVERY: Duration = Duration::from_millis(100);

/// Runs a plan until its last fault has ended. Remaining faults are skipped if the load ends first.
pub async fn execute_plan(plan: &Plan, stack: &Stack, load: &Load, timeline: &Timeline) -> anyhow::Result<()> {
    let begun = Instant::now();
    let mut rng = SeededRng::new(plan.seed ^ 0x5eed);
    let pacer = &Pacer::default();
    let database_turn = &Mutex::new(());
    let git_turn = &Mutex::new(());
    let steps = plan.steps.iter().map(|step| {
        let mut rng = rng.split();
        async move {
            let due = begun + Duration::from_millis(step.at_ms);
            if !until(due, load).await {
                return Ok(());
            }
            // A recovery can outlast the plan's pause, and the next fault needs a running database.
            // Overdue searches for a git process would take the processors from the clients if they all ran at once.
            let _turn = match step.fault.component() {
                Component::Postgres => Some(database_turn.lock().await),
                Component::Git => Some(git_turn.lock().await),
                Component::Network | Component::Server | Component::Workers | Component::Receiver => None,
            };
            let from_ms = timeline.now_ms();
            let note = if load.is_over() {
                Skipped("the pushes have ended")
            } else if pacer.admit(step.fault, load.succeeded.load(Ordering::SeqCst)) {
                inject(step.fault, stack, load, &mut rng).await?
            } else {
                Skipped("waiting for a push to succeed")
            };
            let until_ms = timeline.now_ms();
            timeline.note(Happened { from_ms, until_ms, fault: step.fault, note });
            anyhow::Ok(())
        }
    });
    join_all(steps.collect::<Vec<_>>()).await.into_iter().collect()
}

/// Waits until `due`. Returns false if the load ends first.
async fn until(due: Instant, load: &Load) -> bool {
    while Instant::now() < due {
        if load.is_over() {
            return false;
        }
        sleep_until(due.min(Instant::now() + POLL_FOR_END_EVERY)).await;
    }
    !load.is_over()
}

async fn last(for_ms: u64, load: &Load) {
    until(Instant::now() + Duration::from_millis(for_ms), load).await;
}

async fn inject(fault: Fault, stack: &Stack, load: &Load, rng: &mut SeededRng) -> anyhow::Result<Injection> {
    match fault {
        Fault::ReceiverAway { for_ms } => {
            stack.proxy.enable(false).await?;
            last(for_ms, load).await;
            stack.proxy.enable(true).await?;
        }
        Fault::Timeouts { percent, for_ms } => {
            start_timeouts(stack, percent).await?;
            last(for_ms, load).await;
            stop_timeouts(stack).await?;
        }
        Fault::Resets { percent, for_ms } => {
            toxic_for(stack, "reset_peer", percent, json!({"timeout": 0}), for_ms, load).await?;
        }
        Fault::Slow { by_ms, for_ms } => {
            toxic_for(stack, "latency", 100, json!({"latency": by_ms}), for_ms, load).await?;
        }
        Fault::FrontDoor { for_ms } => {
            stack.fail_gates(true);
            last(for_ms, load).await;
            stack.fail_gates(false);
        }
        Fault::KillGit => return kill_git(stack, rng).await,
        Fault::KillServer { tree } => return kill_host(stack, tree).await,
        Fault::RestartServer => return restart_server(stack).await,
        Fault::KillWorker => match stack.take_worker().await {
            Some(worker) => {
                worker.kill().await;
                stack.start_worker().await?;
            }
            None => return Ok(Skipped("no worker is running")),
        },
        Fault::FreezeWorker { for_ms } => match stack.take_worker().await {
            Some(worker) => {
                worker.signal(Signal::STOP);
                last(for_ms, load).await;
                worker.signal(Signal::CONT);
                stack.return_worker(worker).await;
            }
            None => return Ok(Skipped("no worker is running")),
        },
        Fault::KillReceiver => match stack.take_receiver().await {
            Some(receiver) => {
                // Its builds keep running.
                receiver.kill().await;
                stack.start_receiver().await?;
            }
            None => return Ok(Skipped("the receiver is restarting")),
        },
        Fault::KillPostgres => {
            stack.sender.kill().await;
            stack.sender.resume().await;
        }
        Fault::StopPostgres { for_ms } => {
            stack.sender.stop().await;
            last(for_ms, load).await;
            stack.sender.resume().await;
        }
        Fault::FreezePostgres { for_ms } => {
            stack.sender.pause();
            last(for_ms, load).await;
            stack.sender.unpause().await;
        }
        Fault::CutSessions => stack.sender.terminate_connections("surehook").await,
        Fault::KillReceiverPostgres => {
            stack.receiving.kill().await;
            stack.receiving.resume().await;
        }
        Fault::FillDisk { for_ms } => match &stack.volume {
            Some(volume) => {
                volume.fill()?;
                last(for_ms, load).await;
                volume.empty()?;
                stack.sender.resume().await;
            }
            None => return Ok(Skipped("cannot mount a tmpfs")),
        },
    }
    Ok(Injected(String::new()))
}

/// Makes `percent` of requests time out. Half lose the request, and half the response.
pub async fn start_timeouts(stack: &Stack, percent: u64) -> anyhow::Result<()> {
    #[expect(clippy::cast_precision_loss, reason = "it is at most 100")]
    let share = percent as f64;
    stack.proxy.add("timeout", "upstream", share / 2.0, json!({"timeout": 0})).await?;
    let rest = 100.0 * (share / 2.0) / (100.0 - share / 2.0);
    stack.proxy.add("timeout", "downstream", rest, json!({"timeout": 0})).await
}

/// Ends what [`start_timeouts`] began.
pub async fn stop_timeouts(stack: &Stack) -> anyhow::Result<()> {
    stack.proxy.remove("timeout", "upstream").await?;
    stack.proxy.remove("timeout", "downstream").await
}

async fn toxic_for(
    stack: &Stack,
    toxic: &str,
    percent: u64,
    attributes: serde_json::Value,
    for_ms: u64,
    load: &Load,
) -> anyhow::Result<()> {
    #[expect(clippy::cast_precision_loss, reason = "it is at most 100")]
    stack.proxy.add(toxic, "downstream", percent as f64, attributes).await?;
    last(for_ms, load).await;
    stack.proxy.remove(toxic, "downstream").await
}

/// Kills one of the processes that a push consists of, on either side.
async fn kill_git(stack: &Stack, rng: &mut SeededRng) -> anyhow::Result<Injection> {
    #[expect(clippy::disallowed_methods, reason = "the clients share this task, and must not stall during the search")]
    let mut victims = tokio::task::spawn_blocking(processes).await?;
    victims.retain(|seen| is_push(stack, seen));
    if victims.is_empty() {
        return Ok(Skipped("no git process is running"));
    }

    let victim = rng.pick(&victims);
    if !send(victim.id, Signal::KILL) {
        return Ok(Skipped("the git process had ended"));
    }
    Ok(Injected(victim.name.clone()))
}

/// Whether a process is part of a push to a repository of this run.
fn is_push(stack: &Stack, seen: &Seen) -> bool {
    let is_git = seen.name == "git" || seen.name.starts_with("git-");
    let directory = stack.directory();
    let of_host = seen.directory.starts_with(directory) || seen.line.contains(&*directory.to_string_lossy());
    // Excludes client processes that only create commits.
    let of_client = seen.line.contains("push") && seen.line.contains(stack.mark_of_clients())
        || seen.name.starts_with("git-remote") && seen.line.contains(stack.mark_of_clients());
    // A build asks for its commit.
    is_git && (of_host || of_client) && !seen.line.contains("cat-file")
}

async fn restart_server(stack: &Stack) -> anyhow::Result<Injection> {
    let Some(server) = stack.take_server().await else { return Ok(Skipped("the server is restarting")) };
    let ended = server.stop(SOFT_STOP_WITHIN).await;
    stack.start_server().await?;
    Ok(Injected(if ended { String::new() } else { "shutdown timed out; killed".into() }))
}

/// Kills the server; where there is none, the host's side of all pushes.
async fn kill_host(stack: &Stack, tree: bool) -> anyhow::Result<Injection> {
    if stack.against != Against::Surehook {
        let mut victims: Vec<Seen> = processes();
        let is_hook = |seen: &Seen| seen.line.contains("post-receive") && seen.directory.starts_with(stack.directory());
        victims.retain(|seen| is_push(stack, seen) || is_hook(seen));
        victims.retain(|victim| send(victim.id, Signal::KILL));
        if victims.is_empty() {
            return Ok(Skipped("no git process is running"));
        }
        return Ok(Injected(format!("{} processes", victims.len())));
    }
    let Some(server) = stack.take_server().await else { return Ok(Skipped("the server is starting")) };
    let below = server.id().filter(|_| tree).map(descendants).unwrap_or_default();
    server.kill().await;
    for id in &below {
        send(*id, Signal::KILL);
    }
    // Gives clients a chance to see the server down.
    sleep(POLL_FOR_END_EVERY).await;
    stack.start_server().await?;
    Ok(Injected(if tree { format!("with {} git processes", below.len()) } else { String::new() }))
}
