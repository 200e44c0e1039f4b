//! Limits concurrent Git processes, separately for fetches and pushes, and the part that anonymous clients may use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use surehook_core::listener::{Saturation, Share};
use surehook_git::command::Service;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::settings::GitHttpSettings;

/// Anonymous fetches that are being received or wait for a process: a quarter of the listener's default connections.
const ANONYMOUS_QUEUE_MAX: usize = 256;
/// How long an anonymous client may keep its process waiting.
const ANONYMOUS_STALL_MAX: Duration = Duration::from_secs(60);
/// The same while others need one. A slow client reopens its TCP window in steps that can be several seconds apart.
const CONTENDED_STALL_MAX: Duration = Duration::from_secs(15);
const CONTENTION_POLL: Duration = Duration::from_millis(250);
/// How long a fetch waits behind others that are making progress. Git does not retry after a 503.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(600);

pub(super) struct Slots {
    fetches: Pool,
    pushes: Pool,
    /// An anonymous fetch needs one of these in addition to one of `fetches`.
    anonymous_fetches: Pool,
    pub(super) anonymous_queue: Arc<Share>,
    wait_max: Duration,
    /// When any fetch last passed output to its client.
    fetch_progress_at: Mutex<Instant>,
}

struct Pool {
    free: Arc<Semaphore>,
    /// Each waiting request holds a clone.
    waiting: Arc<()>,
    saturation: Saturation,
}

impl Pool {
    fn new(resource: &'static str, slots: usize) -> Self {
        let slots = slots.clamp(1, Semaphore::MAX_PERMITS);
        let saturation = Saturation::new(resource, slots);
        Self { free: Arc::new(Semaphore::new(slots)), waiting: Arc::default(), saturation }
    }

    async fn take(&self) -> Option<OwnedSemaphorePermit> {
        if self.free.available_permits() == 0 {
            self.saturation.log();
        }
        let _waiting = Arc::clone(&self.waiting);
        Arc::clone(&self.free).acquire_owned().await.ok()
    }

    fn is_contended(&self) -> bool {
        self.free.available_permits() == 0 && Arc::strong_count(&self.waiting) > 1
    }
}

impl Slots {
    pub(super) fn new(settings: &GitHttpSettings) -> Self {
        Self {
            fetches: Pool::new("concurrent fetches", settings.fetches_max),
            pushes: Pool::new("concurrent pushes", settings.pushes_max),
            anonymous_fetches: Pool::new("concurrent anonymous fetches", settings.fetches_max / 2),
            anonymous_queue: Share::new("waiting anonymous fetches", ANONYMOUS_QUEUE_MAX),
            wait_max: settings.slot_wait_max,
            fetch_progress_at: Mutex::new(Instant::now()),
        }
    }

    /// Waits for a slot in the order of arrival; `None` when the wait was too long.
    pub(super) async fn take(&self, service: Service) -> Option<OwnedSemaphorePermit> {
        match service {
            Service::UploadPack => self.wait_behind_fetches(self.fetches.take()).await,
            Service::ReceivePack => timeout(self.wait_max, self.pushes.take()).await.ok()?,
        }
    }

    /// Like [`Self::take`], for an anonymous fetch.
    pub(super) async fn take_anonymous(&self) -> Option<Vec<OwnedSemaphorePermit>> {
        let both = async { Some(vec![self.anonymous_fetches.take().await?, self.fetches.take().await?]) };
        self.wait_behind_fetches(both).await
    }

    pub(super) fn record_fetch_progress(&self) {
        *self.fetch_progress_at.lock() = Instant::now();
    }

    /// Waits for `slot` until no fetch has made progress for `wait_max`, because slow clones do end.
    async fn wait_behind_fetches<T>(&self, slot: impl Future<Output = Option<T>>) -> Option<T> {
        let started = Instant::now();
        let mut slot = std::pin::pin!(slot);
        let mut wait = self.wait_max;
        loop {
            if let Ok(taken) = timeout(wait, &mut slot).await {
                return taken;
            }
            let until_stalled = self.wait_max.checked_sub(self.fetch_progress_at.lock().elapsed())?;
            wait = until_stalled.min(FETCH_WAIT_MAX.checked_sub(started.elapsed())?);
        }
    }

    /// Completes when an anonymous client that begins to stall now must give up its process.
    pub(super) async fn anonymous_deadline(&self) {
        let started = Instant::now();
        sleep(CONTENDED_STALL_MAX).await;
        while started.elapsed() < ANONYMOUS_STALL_MAX
            && !(self.anonymous_fetches.is_contended() || self.fetches.is_contended())
        {
            sleep(CONTENTION_POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_fetch_keeps_waiting_only_while_others_make_progress() {
        let slot_wait_max = Duration::from_millis(5);
        let slots = Slots::new(&GitHttpSettings { fetches_max: 1, slot_wait_max, ..GitHttpSettings::default() });
        let held = slots.take_anonymous().await.unwrap();
        assert!(slots.take_anonymous().await.is_none());
        assert!(slots.take(Service::UploadPack).await.is_none());

        // Progress in the future is always recent, however slowly this test runs.
        *slots.fetch_progress_at.lock() = Instant::now() + FETCH_WAIT_MAX;
        let finish = async {
            sleep(slot_wait_max * 10).await;
            drop(held);
        };
        let anonymous = async { slots.take_anonymous().await.is_some() };
        let with_token = async { slots.take(Service::UploadPack).await.is_some() };
        assert_eq!(tokio::join!(anonymous, with_token, finish), (true, true, ()));
    }
}
