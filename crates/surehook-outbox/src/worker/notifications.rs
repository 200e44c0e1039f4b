//! Relays wake-ups between processes with LISTEN and NOTIFY, without a payload.
//!
//! Notifications only reduce latency. They are lost while nobody listens, so workers also poll, and are woken after
//! every reconnect. NOTIFY is rate-limited and runs in its own transaction, because it would serialize the producers'
//! commits.

use std::sync::Arc;
use std::time::Duration;

use surehook_runtime::error::error_chain;
use surehook_runtime::postgres::listen::{self, ListenEvent, NotificationReceiver, NotificationSender};
use surehook_runtime::{Database, DatabaseError, Pooler};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::worker::wake::Wake;

/// The minimum interval between notifications.
const NOTIFY_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// The first and the longest delay before reconnecting.
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_AT_MOST: Duration = Duration::from_secs(5);
/// The delay before a failed notification is retried.
const NOTIFY_RETRY_AFTER: Duration = Duration::from_secs(1);

/// A change in the listener's state, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerState {
    /// The listener is connected.
    Listening {
        /// Whether this is a reconnect.
        again: bool,
    },
    /// The listener is disconnected.
    Deaf,
}

/// Called with each [`ListenerState`].
pub type ListenerObserver = Arc<dyn Fn(ListenerState) + Send + Sync>;

/// Notifies other processes once, for a program that commits and exits. If it fails, they find the work by polling.
pub async fn notify(database: &Database) -> Result<(), DatabaseError> {
    listen::notify(&database.session().await?).await
}

/// Relays wake-ups in both directions until stopped. Run one per process, however many workers share the [`Wake`].
///
/// It listens on a dedicated connection outside the pool. Behind a transaction pooler it only sends.
pub async fn run(database: Database, wake: Wake, observer: Option<ListenerObserver>, stop: CancellationToken) {
    let mut notifier = Notifier { is_pending: false, not_before: Instant::now() };
    if database.pooler() == Pooler::Transaction {
        while !stop.is_cancelled() {
            tokio::select! {
                () = notifier.notify_next(&wake, || notify(&database)) => {}
                () = stop.cancelled() => {}
            }
        }
        return;
    }

    let observe = |state| {
        if let Some(observer) = &observer {
            observer(state);
        }
    };
    let mut again = false;
    let mut retry_after = RETRY_FIRST;

    while !stop.is_cancelled() {
        let opened = tokio::select! {
            opened = listen::listen(&database) => opened,
            () = stop.cancelled() => return,
        };

        match opened {
            Ok((sender, listener)) => {
                observe(ListenerState::Listening { again });
                again = true;
                retry_after = RETRY_FIRST;

                // Notifications may have been missed while disconnected.
                wake.wake_here();
                wake.schedule().send_replace(true);

                relay(&sender, &listener, &wake, &mut notifier, &stop).await;
                wake.schedule().send_replace(false);
                observe(ListenerState::Deaf);
            }
            Err(error) => {
                retry_after = (retry_after * 2).min(RETRY_AT_MOST);
                tracing::debug!(error = %error_chain(&error), "cannot listen for notifications; polling instead");
            }
        }

        tokio::select! {
            () = tokio::time::sleep(retry_after) => {}
            () = stop.cancelled() => {}
        }
    }
}

/// Runs until the connection ends or `stop` is cancelled.
async fn relay(
    sender: &NotificationSender,
    listener: &NotificationReceiver,
    wake: &Wake,
    notifier: &mut Notifier,
    stop: &CancellationToken,
) {
    loop {
        tokio::select! {
            event = listener.next() => match event {
                ListenEvent::News => wake.wake_here(),
                ListenEvent::End => return,
            },
            () = listener.schedule_changed() => wake.schedule().send_modify(|_| {}),
            () = notifier.notify_next(wake, || sender.tell()) => {}
            () = sender.ask() => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Rate-limits and retries notifications.
struct Notifier {
    is_pending: bool,
    not_before: Instant,
}

impl Notifier {
    /// Waits for a wake-up and for the rate limit, then notifies. Safe to cancel.
    async fn notify_next<Sending>(&mut self, wake: &Wake, send: impl FnOnce() -> Sending)
    where
        Sending: Future<Output = Result<(), DatabaseError>>,
    {
        if !self.is_pending {
            wake.remote_requested().await;
            self.is_pending = true;
        }
        tokio::time::sleep_until(self.not_before).await;
        self.not_before = Instant::now() + NOTIFY_INTERVAL_MIN;
        // Later commits leave their own wake-up.
        match send().await {
            Ok(()) => self.is_pending = false,
            Err(error) => {
                tracing::debug!(error = %error_chain(&error), "cannot notify other processes; retrying");
                self.not_before = Instant::now() + NOTIFY_RETRY_AFTER;
            }
        }
    }
}
