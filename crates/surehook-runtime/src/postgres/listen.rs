//! Wakes other processes with LISTEN and NOTIFY. Notifications carry no data, and correctness does not depend on them.
//! LISTEN needs session state, so it uses a dedicated connection.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio_postgres::{AsyncMessage, Client};
use tokio_util::sync::CancellationToken;

use super::database::Database;
use super::error::DatabaseError;
use super::pool::PING;
use super::session::Session;
use super::sql::RunStatement as _;
use crate::statement;

statement!(NOTIFY = "NOTIFY surehook_work");
const SCHEDULE_CHANNEL: &str = "surehook_schedule";

/// Notifies current listeners that there may be work. Runs in its own transaction.
pub async fn notify(session: &Session) -> Result<(), DatabaseError> {
    session.run_batch(&NOTIFY).await
}

/// The sending half of a LISTEN connection. Dropping it closes the connection.
#[derive(Debug)]
pub struct NotificationSender {
    client: Client,
    ping_interval: Duration,
}

/// The receiving half of a LISTEN connection.
#[derive(Debug)]
pub struct NotificationReceiver {
    notifications: Arc<Notify>,
    schedule: Arc<Notify>,
    ended: CancellationToken,
}

/// An event on a LISTEN connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenEvent {
    /// Another process sent one or more notifications.
    News,
    /// The connection has ended.
    End,
}

/// Starts listening. Notifications from other connections are received until [`ListenEvent::End`].
pub async fn listen(database: &Database) -> Result<(NotificationSender, NotificationReceiver), DatabaseError> {
    let notifications = Arc::new(Notify::new());
    let ended = CancellationToken::new();
    let notifier = Arc::clone(&notifications);
    let schedule = Arc::new(Notify::new());
    let schedule_notifier = Arc::clone(&schedule);
    let end_guard = ended.clone().drop_guard();
    // The process id is set before LISTEN runs, and so before the first notification.
    let own = Arc::new(std::sync::OnceLock::new());
    let known = Arc::clone(&own);
    let client = database.connect_dedicated("news", move |message| {
        let _end_guard = &end_guard;
        if let AsyncMessage::Notification(notification) = message
            && known.get() != Some(&notification.process_id())
        {
            let signal = if notification.channel() == SCHEDULE_CHANNEL { &schedule_notifier } else { &notifier };
            signal.notify_one();
        }
    });
    let client = client.await?;
    statement!(READ_PROCESS_ID = "SELECT pg_backend_pid()");
    let process_id: i32 = client.fetch_one(&READ_PROCESS_ID, &[]).await?.get(0);
    let _ = own.set(process_id);
    // Notifications are useless after a crash, so this connection does not wait for the disk.
    statement!(LISTEN = "SET synchronous_commit = off; LISTEN surehook_work; LISTEN surehook_schedule");
    client.run_batch(&LISTEN).await?;
    Ok((
        NotificationSender { client, ping_interval: database.response_timeout() / 2 },
        NotificationReceiver { notifications, schedule, ended },
    ))
}

impl NotificationSender {
    /// Like [`notify`]. The connection ignores its own notifications.
    pub async fn tell(&self) -> Result<(), DatabaseError> {
        self.client.run_batch(&NOTIFY).await
    }

    /// Waits for the ping interval, then pings the server. [`ListenEvent::End`] follows if it does not respond. Cancel safe.
    pub async fn ask(&self) {
        tokio::time::sleep(self.ping_interval).await;
        // A failure closes the connection, which the receiving half reports.
        let _ = self.client.run_batch(&PING).await;
    }
}

impl NotificationReceiver {
    /// Waits until a trigger reports that a stored schedule has changed. Cancel safe.
    pub async fn schedule_changed(&self) {
        self.schedule.notified().await;
    }

    /// Waits for the next event. Cancel safe.
    pub async fn next(&self) -> ListenEvent {
        tokio::select! {
            () = self.notifications.notified() => ListenEvent::News,
            () = self.ended.cancelled() => ListenEvent::End,
        }
    }
}
