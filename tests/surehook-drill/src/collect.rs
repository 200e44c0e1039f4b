//! Collects and audits the records after a run, until they stop changing.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::time::{Duration, Instant};

use surehook_testkit::ledger::{self, PushLog};
use surehook_testkit::postgres::try_connect;

use crate::against::{Against, textbook};
use crate::audit::audit;
use crate::drops;
use crate::forge;
use crate::records::{Built, RecordedEvent, Records, Repository, ZEROS};
use crate::stack::Stack;
use crate::store::{self, Attempts};
use crate::verdict::Verdict;

/// The interval between audits.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Records that are unchanged for this long are final.
const FINAL_AFTER: Duration = Duration::from_secs(60);

/// The final result of a run.
#[derive(Clone, Debug)]
pub struct Settled {
    /// The audit's findings.
    pub verdict: Verdict,
    /// The sender's request counts.
    pub attempts: Attempts,
}

/// Audits until all is well or nothing changes any more, at most for `within`.
pub async fn settle(
    stack: &Stack,
    tries: &[PushLog],
    within: Duration,
    say: impl Fn(&Verdict),
) -> anyhow::Result<Settled> {
    let begun = Instant::now();
    let mut replayed = HashSet::new();
    let mut last_change = Instant::now();
    let mut seen = String::new();
    loop {
        replayed.extend(replay_suspects(stack).await?);
        let (records, attempts) = collect(stack, tries, &replayed).await?;
        let mut verdict = audit(&records);
        audit_forge(stack, &records, &mut verdict).await?;
        audit_drops(stack, &records, &mut verdict).await?;
        say(&verdict);
        let now = format!("{:?} {attempts:?}", verdict.wrong());
        if now != seen {
            (seen, last_change) = (now, Instant::now());
        }
        for (remote, tries) in stack.remotes.iter().zip(tries) {
            let activity = stack.directory().join(format!("diary-{}.txt", remote.name));
            // Only for debugging; the verdict does not depend on it.
            let _ = std::fs::write(activity, tries.activity.join("\n"));
        }
        let still = last_change.elapsed() > FINAL_AFTER && verdict.pending == 0;
        if verdict.is_clean() && verdict.dead == 0 || still || begun.elapsed() > within {
            return Ok(Settled { verdict, attempts });
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

async fn audit_forge(stack: &Stack, records: &Records, verdict: &mut Verdict) -> anyhow::Result<()> {
    let Some(receiver) = &stack.forge else { return Ok(()) };
    let sender = try_connect(&stack.sender_url()).await?;
    let deliveries = store::deliveries_to(&sender, forge::ENDPOINT).await?;
    sender.close().await;
    forge::audit(receiver.format, records, &deliveries, &receiver.requests(), verdict);
    Ok(())
}

async fn audit_drops(stack: &Stack, records: &Records, verdict: &mut Verdict) -> anyhow::Result<()> {
    if stack.status_gate.is_none() {
        return Ok(());
    }
    let sender = try_connect(&stack.sender_url()).await?;
    let (pushes, (ever_missing, is_alert_open)) =
        (store::pushes(&sender).await?, store::missing_builds(&sender).await?);
    sender.close().await;
    drops::audit(&pushes, &records.dropped, &ever_missing, is_alert_open, verdict);
    Ok(())
}

/// Replays `crashed_worker` dead letters, which random kills can cause, unless there are others. Returns their event
/// ids.
async fn replay_suspects(stack: &Stack) -> anyhow::Result<HashSet<String>> {
    if stack.against != Against::Surehook {
        return Ok(HashSet::new());
    }
    let sender = try_connect(&stack.sender_url()).await?;
    let (suspects, others) = store::dead(&sender).await?;
    sender.close().await;
    if suspects.is_empty() || others > 0 {
        return Ok(HashSet::new());
    }
    stack.surehook(&["dlq", "replay", "--all", "--force"]).await?;
    Ok(suspects)
}

async fn collect(stack: &Stack, tries: &[PushLog], replayed: &HashSet<String>) -> anyhow::Result<(Records, Attempts)> {
    let mut records = Records { replayed: replayed.clone(), ..Records::default() };
    for (remote, tries) in stack.remotes.iter().zip(tries) {
        records.repositories.insert(remote.name.clone(), repository(stack, &remote.path, tries).await);
    }
    let receiver = try_connect(&stack.receiver_url()).await?;
    let arrivals = store::arrivals(&receiver).await?;
    receiver.close().await;
    let sender = try_connect(&stack.sender_url()).await?;
    let attempts;
    (records.recorded, records.deliveries, attempts) = match stack.against {
        Against::Surehook => {
            (store::events(&sender).await?, store::deliveries(&sender).await?, store::attempts(&sender).await?)
        }
        // The naive sender records nothing, so its events are the arrivals.
        Against::Naive => (arrivals.iter().map(|(_, event)| event.clone()).collect(), Vec::new(), requests(stack)),
        Against::Textbook => textbook::books(&sender).await?,
    };
    sender.close().await;
    if stack.against != Against::Surehook {
        renumber(&mut records.recorded);
    }
    records.arrivals = arrivals.into_iter().map(|(arrival, _)| arrival).collect();
    records.builds = builds(&stack.results);
    if stack.status_gate.is_some() {
        records.dropped = stack.gate.dropped();
    }
    Ok((records, attempts))
}

/// The gateway's request counts, for a sender that has none.
fn requests(stack: &Stack) -> Attempts {
    let passed = stack.gate.passed();
    let requests = i64::try_from(passed.requests).unwrap_or(i64::MAX);
    Attempts { requests, failed: 0, known: i64::try_from(passed.suppressed).unwrap_or(i64::MAX) }
}

/// Converts global sequence numbers to numbers per repository.
fn renumber(recorded: &mut [RecordedEvent]) {
    let mut newest: HashMap<String, i64> = HashMap::new();
    for event in recorded {
        let number = newest.entry(event.repository.clone()).or_default();
        *number += 1;
        event.sequence = *number;
    }
}

/// Combines a repository's refs and reflogs with its clients' results.
async fn repository(stack: &Stack, path: &Path, tries: &PushLog) -> Repository {
    let refs = ledger::refs(&stack.git.at(path)).await;
    let paths = refs.iter().map(|(name, value)| (name.clone(), path_to(path, name, value))).collect();
    Repository {
        attempted: tries.attempted.clone(),
        accepted: tries.accepted.clone(),
        refused: tries.refused.clone(),
        refs,
        paths,
    }
}

fn path_to(git_dir: &Path, name: &str, value: &str) -> Vec<String> {
    let mut path = ledger::path_to(git_dir, name, value);
    // An entry that repeats a value is not an update.
    path.dedup();
    if path.is_empty() {
        path.push(ZEROS.to_owned());
    }
    path
}

/// Lines that builds left: an id, and whether the commit was there.
fn builds(results: &Path) -> Vec<Built> {
    let lines = std::fs::read_to_string(results).unwrap_or_default();
    let built = |line: &str| {
        let (webhook_id, found) = line.split_once(' ')?;
        Some(Built { webhook_id: webhook_id.to_owned(), found_commit: found == "yes" })
    };
    lines.lines().filter_map(built).collect()
}
