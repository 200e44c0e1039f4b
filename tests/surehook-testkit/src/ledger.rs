//! Compares a repository's events with its refs, its reflogs and the clients' results.
#![expect(clippy::disallowed_methods, reason = "tests speak SQL, and note the time of day for a person")]

use std::collections::{BTreeMap, HashMap, HashSet};
use std::path::Path;
use std::process::Output;

use crate::git::Checkout;
use crate::postgres::Client;

/// The null object id.
pub const ZEROS: &str = "0000000000000000000000000000000000000000";

/// An event, parsed from its payload.
#[derive(Clone, Debug)]
pub struct RefEvent {
    /// Its id.
    pub event_id: String,
    /// The ref.
    pub name: String,
    /// The old value.
    pub before: String,
    /// The new value.
    pub after: String,
    /// Its sequence number.
    pub sequence: i64,
    /// The epoch of that number.
    pub epoch: String,
}

impl RefEvent {
    /// Parses a native payload. Panics if it is invalid.
    pub fn parse(payload: &[u8]) -> Self {
        let payload: serde_json::Value = serde_json::from_slice(payload).expect("a payload is JSON");
        let text = |field: &str| payload[field].as_str().unwrap_or_default().to_owned();
        Self {
            event_id: text("event_id"),
            name: text("ref"),
            before: text("before"),
            after: text("after"),
            sequence: payload["sequence"].as_i64().unwrap_or_default(),
            epoch: text("sequence_epoch"),
        }
    }
}

/// Returns a repository's events in sequence order.
pub async fn events(sql: &Client, repository: &str) -> Vec<RefEvent> {
    let events = "SELECT payload FROM outbox_events WHERE aggregate_name = $1";
    let rows = sql.query(events, &[&repository]).await.expect("the events of the repository");
    let mut recorded: Vec<RefEvent> = rows.iter().map(|row| RefEvent::parse(row.get(0))).collect();
    recorded.sort_by_key(|recorded| recorded.sequence);
    recorded
}

/// The clients' requests and results, as pairs of ref and value.
#[derive(Debug, Default)]
pub struct PushLog {
    /// Requested updates, with their counts.
    pub attempted: HashMap<(String, String), usize>,
    /// Updates that git reported as accepted, including repeats.
    pub accepted: Vec<(String, String)>,
    /// Updates that git reported as rejected. An update in neither list has an unknown outcome.
    pub refused: Vec<(String, String)>,
    /// A log of client activity, for debugging.
    pub activity: Vec<String>,
}

impl PushLog {
    /// Records the updates that a push is about to request.
    pub fn attempt(&mut self, wanted: &[(String, String)]) {
        wanted.iter().for_each(|wanted| *self.attempted.entry(wanted.clone()).or_default() += 1);
        self.activity.extend(wanted.iter().map(|(name, value)| format!("{} pushes {name} to {value}", clock())));
    }

    /// Records the results from the output of `git push --porcelain`.
    pub fn note(&mut self, wanted: &[(String, String)], output: &Output) {
        let stdout = String::from_utf8_lossy(&output.stdout);
        for line in stdout.lines() {
            let mut parts = line.split('\t');
            let (Some(flag), Some(refs)) = (parts.next(), parts.next()) else { continue };
            let Some((_, name)) = refs.split_once(':') else { continue };
            self.activity.push(format!("{} hears of {name}: {line}", clock()));
            // git also says "deleted" of a ref that was never there; that is no transition.
            let existed = flag != "-" || self.accepted.iter().any(|(accepted, _)| accepted == name);
            if matches!(flag, " " | "+" | "-" | "*") && existed {
                self.accepted.extend(wanted.iter().filter(|(wanted, _)| wanted == name).cloned());
            }
            if flag == "!" && parts.next().is_some_and(|words| words.contains("rejected]")) {
                self.refused.extend(wanted.iter().filter(|(wanted, _)| wanted == name).cloned());
            }
        }
    }
}

/// The time of day, formatted as in the server's log.
fn clock() -> String {
    jiff::Timestamp::now().to_string()
}

/// Describes a ref's history for a failure message.
fn describe_history(git_dir: &Path, name: &str, recorded: &[RefEvent], tries: &PushLog) -> String {
    let events = recorded.iter().filter(|event| event.name == name);
    let events = events.map(|event| format!("told as {}: {} -> {}", event.sequence, event.before, event.after));
    let activity = tries.activity.iter().filter(|line| line.contains(name)).cloned();
    let log = std::fs::read_to_string(git_dir.join("logs").join(name)).unwrap_or_else(|error| error.to_string());
    format!("{}\nlog: {log}", events.chain(activity).collect::<Vec<_>>().join("\n"))
}

/// Reads the refs of an idle repository.
pub async fn refs(bare: &Checkout<'_>) -> BTreeMap<String, String> {
    let list = bare.ok(["for-each-ref", "--format=%(objectname) %(refname)"]).await;
    list.lines().filter_map(|line| line.split_once(' ')).map(|(id, name)| (name.into(), id.into())).collect()
}

/// Returns the values in a ref's reflog that lead to `value`, oldest first. The first is null for a created ref, but
/// not after an interrupted deletion, because git removes the reflog before the ref. Entries of pushes that were killed
/// before updating the ref are skipped.
pub fn path_to(git_dir: &Path, name: &str, value: &str) -> Vec<String> {
    let log = std::fs::read_to_string(git_dir.join("logs").join(name)).unwrap_or_default();
    let mut values = Vec::new();
    let mut reached = value;
    for line in log.lines().rev() {
        let mut words = line.split(' ');
        let (old, new) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        if new == reached && reached != ZEROS {
            values.push(new.to_owned());
            reached = old;
        }
    }
    values.push(reached.to_owned());
    values.reverse();
    values
}

/// Describes a lost, invented, repeated or reordered update, if there is one.
pub fn disagreement(
    git_dir: &Path,
    refs: &BTreeMap<String, String>,
    recorded: &[RefEvent],
    tries: &PushLog,
) -> Option<String> {
    let mut chains: BTreeMap<&str, Vec<&RefEvent>> = BTreeMap::new();
    for (index, event) in recorded.iter().enumerate() {
        if usize::try_from(event.sequence) != Ok(index + 1) || event.epoch != recorded[0].epoch {
            return Some(format!("number {} of epoch {} stands at place {index}", event.sequence, event.epoch));
        }
        chains.entry(&event.name).or_default().push(event);
    }
    if let Some(name) = refs.keys().find(|name| !chains.contains_key(name.as_str())) {
        return Some(format!("nothing was told of {name}"));
    }
    for (name, chain) in &chains {
        let mut value = ZEROS;
        for event in chain {
            if event.before != value || event.after == event.before {
                return Some(format!(
                    "{name} is told to go from {} to {}, and stood at {value}",
                    event.before, event.after
                ));
            }
            value = &event.after;
            if !tries.attempted.contains_key(&(event.name.clone(), event.after.clone())) {
                return Some(format!("{name} is told to be at {value}, where nobody ever pushed it"));
            }
        }
        let disk = refs.get(*name).map_or(ZEROS, String::as_str);
        if value != disk {
            return Some(format!("{name} is told to be at {value}, and is at {disk}"));
        }
        if disk == ZEROS {
            continue;
        }
        let mut event_path = vec![ZEROS.to_owned()];
        event_path.extend(chain.iter().map(|event| event.after.clone()));
        if !event_path.ends_with(&path_to(git_dir, name, disk)) {
            return Some(format!("{name} went another way:\n{}", describe_history(git_dir, name, recorded, tries)));
        }
    }
    let happened: HashSet<(&str, &str)> =
        recorded.iter().map(|event| (event.name.as_str(), event.after.as_str())).collect();
    let missing = tries.accepted.iter().find(|(name, value)| !happened.contains(&(name.as_str(), value.as_str())));
    missing.map(|(name, value)| {
        let history = describe_history(git_dir, name, recorded, tries);
        format!("a client was told that {name} is at {value}, and nobody else was:\n{history}")
    })
}
