//! Withholds kills and restarts of the server while they prevent every push.
//!
//! A plan has fixed times. On a slow machine the next restart is due before the server has started and accepted a
//! push, so the run would have nothing to audit.

use parking_lot::Mutex;

use crate::plan::Fault;

/// More than one, so that a server is also stopped while it recovers from the previous stop.
const STOPS_WITHOUT_PUSH_MAX: usize = 3;

/// Counts the server's stops since the last successful push.
#[derive(Default)]
pub(crate) struct Pacer(Mutex<Streak>);

#[derive(Default)]
struct Streak {
    pushes_succeeded: usize,
    stops: usize,
}

impl Pacer {
    /// Decides whether to inject `fault`, given the number of pushes that have succeeded so far.
    pub(crate) fn admit(&self, fault: Fault, pushes_succeeded: usize) -> bool {
        if !matches!(fault, Fault::KillServer { .. } | Fault::RestartServer) {
            return true;
        }
        let mut streak = self.0.lock();
        if pushes_succeeded > streak.pushes_succeeded {
            *streak = Streak { pushes_succeeded, stops: 0 };
        }
        streak.stops += 1;
        streak.stops <= STOPS_WITHOUT_PUSH_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_server_stops_wait_for_a_successful_push() {
        let pacer = Pacer::default();
        for pushes_succeeded in [0, 1, 9] {
            for stop in [Fault::RestartServer, Fault::KillServer { tree: true }, Fault::RestartServer] {
                assert!(pacer.admit(stop, pushes_succeeded));
            }
            assert!(!pacer.admit(Fault::RestartServer, pushes_succeeded));
            assert!(!pacer.admit(Fault::KillServer { tree: false }, pushes_succeeded));
            assert!(pacer.admit(Fault::KillWorker, pushes_succeeded));
        }
    }
}
