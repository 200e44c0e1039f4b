//! Kills the processes that a build left running.
//!
//! They are identified by the run key in their environment, which children inherit even in a new session. A process
//! that hides or clears its environment is not found.

use uuid::Uuid;

/// The environment variable that identifies a build's processes.
pub(super) const RUN_KEY: &str = "SUREHOOK_RUN_KEY";

/// Kills every process of the run except the caller. Repeats until none is found, up to a limit.
#[cfg(target_os = "linux")]
pub(super) fn kill_all(run_key: Uuid) {
    use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

    const ROUNDS_MAX: u32 = 200;
    const BETWEEN_ROUNDS: std::time::Duration = std::time::Duration::from_millis(5);

    let mark = format!("{RUN_KEY}={run_key}");
    let own_pid = std::process::id();
    for _ in 0..ROUNDS_MAX {
        let mut seen = 0;
        for entry in std::fs::read_dir("/proc").into_iter().flatten().flatten() {
            let Some(number) = entry.file_name().to_str().and_then(|name| name.parse::<i32>().ok()) else { continue };
            let Some(pid) = Pid::from_raw(number).filter(|_| number.unsigned_abs() != own_pid) else { continue };
            // Open the pidfd first, so that the signal cannot reach a process that reuses the id.
            let Ok(process) = pidfd_open(pid, PidfdFlags::empty()) else { continue };
            let Ok(environment) = std::fs::read(entry.path().join("environ")) else { continue };
            if environment.split(|byte| *byte == 0).any(|variable| variable == mark.as_bytes()) {
                let _ = pidfd_send_signal(process, Signal::KILL);
                seen += 1;
            }
        }
        // The next round finds processes that forked during this one.
        if seen == 0 {
            return;
        }
        std::thread::sleep(BETWEEN_ROUNDS);
    }
}

/// Other systems have no `/proc` to search.
#[cfg(not(target_os = "linux"))]
pub(super) fn kill_all(_run_key: Uuid) {}
