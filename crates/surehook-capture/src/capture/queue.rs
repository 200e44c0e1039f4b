//! Runs one capture at a time per repository and process. Waiting calls share the next run, so each caller gets the
//! outcome of a capture that started after its call.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use uuid::Uuid;

/// The capture queues of all repositories.
pub struct CaptureQueue<Outcome> {
    slots: Mutex<HashMap<Uuid, Arc<Slot<Outcome>>>>,
}

struct Slot<Outcome> {
    /// Locked during a run. Holds the number of the last call that the previous run covered, and its outcome.
    last: tokio::sync::Mutex<Option<(u64, Outcome)>>,
    calls: AtomicU64,
}

impl<Outcome> Default for CaptureQueue<Outcome> {
    fn default() -> Self {
        Self { slots: Mutex::default() }
    }
}

impl<Outcome: Clone> CaptureQueue<Outcome> {
    /// Runs `work`, or waits for a run that began after this call.
    pub async fn take<Run: Future<Output = Outcome>>(
        &self,
        repository_id: Uuid,
        work: impl FnOnce() -> Run,
    ) -> Outcome {
        let slot = self.slot(repository_id);
        let call = slot.calls.fetch_add(1, Ordering::SeqCst) + 1;
        let mut last = slot.last.lock().await;
        if let Some((covered, outcome)) = &*last
            && *covered >= call
        {
            return outcome.clone();
        }
        let covers = slot.calls.load(Ordering::SeqCst);
        let outcome = work().await;
        *last = Some((covers, outcome.clone()));
        outcome
    }

    fn slot(&self, repository_id: Uuid) -> Arc<Slot<Outcome>> {
        let mut slots = self.slots.lock();
        let new = || Slot { last: tokio::sync::Mutex::new(None), calls: AtomicU64::new(0) };
        Arc::clone(slots.entry(repository_id).or_insert_with(|| Arc::new(new())))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[tokio::test]
    async fn calls_during_a_run_share_the_next_one() {
        let queue: CaptureQueue<usize> = CaptureQueue::default();
        let runs = AtomicUsize::new(0);
        let release = tokio::sync::Notify::new();
        let work = || {
            let run = runs.fetch_add(1, Ordering::SeqCst) + 1;
            let release = &release;
            async move {
                if run == 1 {
                    release.notified().await;
                }
                run
            }
        };
        let id = Uuid::nil();
        let later = async {
            tokio::task::yield_now().await;
            let three = futures_util::future::join3(queue.take(id, work), queue.take(id, work), queue.take(id, work));
            let open = async {
                tokio::task::yield_now().await;
                release.notify_one();
            };
            futures_util::future::join(three, open).await.0
        };
        let (first, others) = futures_util::future::join(queue.take(id, work), later).await;
        assert_eq!((first, others), (1, (2, 2, 2)));
    }
}
