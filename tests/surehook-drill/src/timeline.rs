//! Records the faults of a run and samples its progress.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde::Serialize;
use surehook_testkit::postgres::{Client, try_connect};

use crate::against::Against;
use crate::load::Load;
use crate::plan::Fault;
use crate::stack::Stack;
use crate::store;

const POLL_EVERY: Duration = Duration::from_millis(500);
/// A database that takes longer counts as unavailable.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// An injected fault.
#[derive(Clone, Debug, Serialize)]
pub struct Happened {
    /// When it began, from the first push on.
    pub from_ms: u64,
    /// When the process or network had recovered.
    pub until_ms: u64,
    /// The fault.
    #[serde(flatten)]
    pub fault: Fault,
    /// Whether it was injected, with details.
    pub note: Injection,
}

/// The result of injecting a fault. It is serialized as its display text.
#[derive(Clone, Debug)]
pub enum Injection {
    /// The fault was injected. The text, which may be empty, names the affected processes.
    Injected(String),
    /// The fault was not injected, for this reason.
    Skipped(&'static str),
}

impl std::fmt::Display for Injection {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Injected(details) => formatter.write_str(details),
            Self::Skipped(reason) => write!(formatter, "skipped: {reason}"),
        }
    }
}

impl Serialize for Injection {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Happened {
    /// Whether the fault was planned but not injected.
    pub(crate) fn is_skipped(&self) -> bool {
        matches!(self.note, Injection::Skipped(_))
    }
}

/// Progress at one moment. A count is `None` if its database was unavailable.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Sample {
    /// The time since the first push.
    pub at_ms: u64,
    /// Pushes begun.
    pub pushes: usize,
    /// Events committed.
    pub events: Option<i64>,
    /// Deliveries that have not ended.
    pub pending: Option<i64>,
    /// Builds ended.
    pub built: Option<i64>,
    /// Builds that wait or run.
    pub to_build: Option<i64>,
}

/// The shared history of a run.
#[derive(Debug)]
pub struct Timeline {
    begun: Mutex<Instant>,
    happened: Mutex<Vec<Happened>>,
    samples: Mutex<Vec<Sample>>,
}

impl Default for Timeline {
    fn default() -> Self {
        Self { begun: Mutex::new(Instant::now()), happened: Mutex::default(), samples: Mutex::default() }
    }
}

impl Timeline {
    /// Time counts from now on.
    pub fn begin(&self) {
        *self.begun.lock() = Instant::now();
    }

    /// Time since the beginning.
    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.lock().elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Writes a fault down.
    pub fn note(&self, happened: Happened) {
        self.happened.lock().push(happened);
    }

    /// Returns the faults and samples in time order.
    pub fn snapshot(&self) -> (Vec<Happened>, Vec<Sample>) {
        let mut happened = self.happened.lock().clone();
        happened.sort_by_key(|happened| happened.from_ms);
        (happened, self.samples.lock().clone())
    }

    /// Takes samples until it is cancelled.
    pub async fn watch(&self, stack: &Stack, load: &Load, looked: impl Fn(&Sample)) -> ! {
        let (mut sender, mut receiver) = (None, None);
        let mut tick = tokio::time::interval(POLL_EVERY);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Skip);
        loop {
            tick.tick().await;
            let mut sample =
                Sample { pushes: load.pushes.load(std::sync::atomic::Ordering::SeqCst), ..Sample::default() };
            let (sender_url, receiver_url) = (stack.sender_url(), stack.receiver_url());
            let (sender_status, builds) = tokio::join!(
                look(&mut sender, &sender_url, async |client| match stack.against {
                    Against::Surehook => store::sender_status(client).await,
                    Against::Naive => Ok(store::SenderStatus::default()),
                    Against::Textbook => crate::against::textbook::sender_status(client).await,
                }),
                look(&mut receiver, &receiver_url, async |client| store::builds(client).await)
            );
            sample.at_ms = self.now_ms();
            sample.events = sender_status.map(|sender_status| sender_status.events);
            sample.pending = sender_status.map(|sender_status| sender_status.pending);
            sample.built = builds.map(|(built, _)| built);
            sample.to_build = builds.map(|(_, open)| open);
            self.samples.lock().push(sample);
            looked(&sample);
        }
    }
}

async fn look<T>(
    client: &mut Option<Client>,
    url: &str,
    ask: impl AsyncFn(&Client) -> Result<T, tokio_postgres::Error>,
) -> Option<T> {
    let looking = async {
        let connected = match client.take() {
            Some(connected) => connected,
            None => try_connect(url).await.ok()?,
        };
        let response = ask(&connected).await.ok()?;
        *client = Some(connected);
        Some(response)
    };
    tokio::time::timeout(POLL_TIMEOUT, looking).await.ok().flatten()
}
