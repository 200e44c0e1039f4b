//! Decides whether a version of the settings was in force when a request started.
//!
//! A receiver cannot see that start. It lies in a window that ends with the arrival, and begins with something that
//! had to happen first, such as the response to the lane's previous request. A request is wrong only if every moment
//! in its window is. A slow machine widens the window, and so cannot cause a finding.

use std::time::{Duration, Instant};

use crate::request_audit::record::{Pause, Span};

/// How long after a command has returned a request may start as if it had not run.
pub(super) const GRACE: Duration = Duration::from_secs(2);

/// The period in which a request started.
#[derive(Clone, Copy, Debug)]
pub(super) struct Window {
    pub(super) earliest: Instant,
    pub(super) arrived: Instant,
}

/// The best verdict comes first. A duration is the least time from the command's return to the request's start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Timing {
    InForce,
    Paused(Duration),
    Replaced(Duration),
    NotSetYet,
}

/// Judges a request that has the settings of `commands[version]`.
pub(super) fn judge(commands: &[Span], version: usize, pauses: &[Pause], window: Window) -> Timing {
    let earliest = window.earliest.max(commands[version].started);
    let mut latest = window.arrived;
    if earliest > latest {
        return Timing::NotSetYet;
    }

    if let Some(next) = commands.get(version + 1) {
        if earliest > next.returned + GRACE {
            return Timing::Replaced(earliest - next.returned);
        }
        latest = latest.min(next.returned + GRACE);
    }

    for pause in pauses {
        if earliest > pause.returned + GRACE && pause.resume_started.is_none_or(|resumed| latest < resumed) {
            return Timing::Paused(earliest - pause.returned);
        }
    }
    Timing::InForce
}

#[test]
fn a_request_is_wrong_only_if_its_whole_window_is() {
    let zero = Instant::now();
    let at = |seconds| zero + Duration::from_secs(seconds);
    let commands = [Span { started: at(0), returned: at(1) }, Span { started: at(10), returned: at(12) }];
    let pauses = [Pause { returned: at(20), resume_started: Some(at(30)) }];

    for (version, earliest, arrived, expected) in [
        (0, 14, 99, Timing::InForce),
        (0, 15, 15, Timing::Replaced(Duration::from_secs(3))),
        (1, 5, 9, Timing::NotSetYet),
        (1, 5, 11, Timing::InForce),
        (1, 22, 29, Timing::InForce),
        (1, 23, 29, Timing::Paused(Duration::from_secs(3))),
        (1, 23, 30, Timing::InForce),
    ] {
        let window = Window { earliest: at(earliest), arrived: at(arrived) };
        assert_eq!(judge(&commands, version, &pauses, window), expected, "version {version}, {earliest} to {arrived}");
    }
}
