//! Limits concurrent Git processes, separately for fetches and pushes, and the part that anonymous clients may use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use surehook_core::listener::{Saturation, Share};
use surehook_git::command::Service;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::settings::GitHttpSettings;

/// Anonymous fetches that are being received or wait for a process: a quarter of the listener's default connections.
const ANONYMOUS_QUEUE_MAX: usize = 256;
/// How long an anonymous client may keep its process waiting, and how long while others need one.
const ANONYMOUS_STALL_MAX: Duration = Duration::from_secs(60);
const CONTENDED_STALL_MAX: Duration = Duration::from_secs(5);
const CONTENTION_POLL: Duration = Duration::from_millis(250);

pub(super) struct Slots {
    fetches: Pool,
    pushes: Pool,
    /// An anonymous fetch needs one of these in addition to one of `fetches`.
    anonymous_fetches: Pool,
    pub(super) anonymous_queue: Arc<Share>,
    wait_max: Duration,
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
        }
    }

    /// Waits for a slot in the order of arrival; `None` when the wait was too long.
    pub(super) async fn take(&self, service: Service) -> Option<OwnedSemaphorePermit> {
        let pool = match service {
            Service::UploadPack => &self.fetches,
            Service::ReceivePack => &self.pushes,
        };
        timeout(self.wait_max, pool.take()).await.ok()?
    }

    /// Like [`Self::take`], for an anonymous fetch.
    pub(super) async fn take_anonymous(&self) -> Option<Vec<OwnedSemaphorePermit>> {
        let both = async { Some(vec![self.anonymous_fetches.take().await?, self.fetches.take().await?]) };
        timeout(self.wait_max, both).await.ok()?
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
