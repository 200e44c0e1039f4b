//! Reads CPU time and memory use from `/proc`.

use std::time::Duration;

use anyhow::{Context as _, Result};

/// The CPU time of all threads of a process, or zero if it has exited.
pub(crate) fn of(process: u32) -> Duration {
    ticks(process).map_or(Duration::ZERO, |ticks| duration(ticks.own))
}

/// The CPU time of a process and its children, including those that have exited.
pub(crate) fn of_family(process: u32) -> Duration {
    let children = std::fs::read_to_string(format!("/proc/{process}/task/{process}/children")).unwrap_or_default();
    let living: Duration = children.split_whitespace().filter_map(|child| child.parse().ok()).map(of).sum();
    living + ticks(process).map_or(Duration::ZERO, |ticks| duration(ticks.own + ticks.ended_children))
}

/// The peak resident memory of a process, in units of 1,000,000 bytes.
pub(crate) fn peak_resident_mb(process: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("the process has exited")?;
    Ok(line.trim_end_matches("kB").trim().parse::<f64>()? * 1024.0 / 1e6)
}

struct Ticks {
    own: u64,
    ended_children: u64,
}

fn ticks(process: u32) -> Option<Ticks> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    // The name is in parentheses and can contain spaces. User time is the 12th field after it.
    let fields: Vec<&str> = stat[stat.rfind(')')? + 1..].split_whitespace().collect();
    let field = |index: usize| fields.get(index)?.parse::<u64>().ok();
    Some(Ticks { own: field(11)? + field(12)?, ended_children: field(13)? + field(14)? })
}

/// Linux reports CPU time in ticks of 10 ms.
fn duration(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 10)
}
