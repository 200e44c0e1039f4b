//! Decides when the shared poll of `conditions` runs and which conditions it includes, and keeps its result.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::statements::Statement;

pub(super) const POLL_EVERY: Duration = Duration::from_secs(1);
/// After a failed or slow poll, the loops poll by themselves for this long.
const SUSPEND_FOR: Duration = Duration::from_secs(10);
/// A condition stays in the statement for this long after its last use, so that the statement rarely changes.
const KEEP_FOR: Duration = Duration::from_secs(10);

/// The shared poll of one database.
#[derive(Debug, Default)]
pub(super) struct ConditionPoll {
    /// Each condition and the time of its last use, by its text.
    used: Mutex<BTreeMap<String, (Statement, Instant)>>,
    latest: tokio::sync::Mutex<Option<PollResult>>,
}

#[derive(Debug)]
struct PollResult {
    unmet: Vec<String>,
    valid_until: Instant,
}

impl ConditionPoll {
    /// If `query` is false, the time of the next poll. Calls `find_unmet` with all conditions if a poll is due.
    pub(super) async fn unmet_until<Poll: Future<Output = Option<Vec<String>>>>(
        &self,
        query: &Statement,
        find_unmet: impl FnOnce(Vec<Statement>) -> Poll,
    ) -> Option<Instant> {
        let text = query.text().to_owned();
        self.used.lock().insert(text.clone(), (query.clone(), Instant::now()));

        let mut latest = self.latest.lock().await;
        let began = Instant::now();
        if latest.as_ref().is_none_or(|result| result.valid_until <= began) {
            // Set first, so that the other loops do not repeat a poll that is cancelled.
            *latest = Some(PollResult { unmet: Vec::new(), valid_until: began + POLL_EVERY });
            *latest = Some(match find_unmet(self.in_use()).await {
                Some(unmet) => PollResult { unmet, valid_until: began + POLL_EVERY },
                None => PollResult { unmet: Vec::new(), valid_until: began + SUSPEND_FOR },
            });
        }

        latest.as_ref().filter(|result| result.unmet.contains(&text)).map(|result| result.valid_until)
    }

    fn in_use(&self) -> Vec<Statement> {
        let mut used = self.used.lock();
        used.retain(|_, (_, used_at)| used_at.elapsed() < KEEP_FOR);
        used.values().map(|(query, _)| query.clone()).collect()
    }
}
