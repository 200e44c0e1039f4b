//! Operator queries and actions: list events, deliveries and dead letters; retry, skip, replay and dismiss.
//!
//! - `events`, `deliveries` and `dead_letters` read single rows, and `bodies` their bodies. `lists` and `history`
//!   search them, and `event_webhooks` reads and changes the webhooks of one event.
//! - `blocker` finds the transaction that has locked a lane.
//! - `head` retries or skips the first delivery of a lane. `replay` queues a dead letter again, and `redeliver` any
//!   finished delivery, unless it is `outdated`. `preview` predicts that, and `dismiss` abandons a dead letter.
//! - `parking` keeps outdated pushes from being sent after a restore.
//! - `new_paths` renders a delivery's path again after its URL has changed.
//!
//! Every list has a limit and a stable order. Locks are brief and lanes are locked one at a time or with `SKIP LOCKED`,
//! so these functions cannot deadlock with workers or producers.

#[doc(hidden)]
pub mod blocker;
#[doc(hidden)]
pub mod bodies;
#[doc(hidden)]
pub mod dead_letters;
#[doc(hidden)]
pub mod deliveries;
mod dismiss;
#[doc(hidden)]
pub mod event_webhooks;
#[doc(hidden)]
pub mod events;
#[doc(hidden)]
pub mod head;
pub mod history;
#[doc(hidden)]
pub mod lists;
#[doc(hidden)]
pub mod new_paths;
#[doc(hidden)]
pub mod outdated;
#[doc(hidden)]
pub mod overtaken;
#[doc(hidden)]
pub mod parking;
mod preview;
#[doc(hidden)]
pub mod redeliver;
mod replay;

use surehook_runtime::{Database, DatabaseError};

use super::installation::clock;
pub(crate) use blocker::find_blocker;
pub use blocker::{Blocker, lane_blocker};
pub use dead_letters::{
    DeadLetter, DeadLetterCount, DeadLetterFilter, DeadLetterReason, DeadLetterSelection, DeadLetterState,
    count_selected, show_dead_letter,
};
pub use deliveries::{Attempt, Delivery, DeliveryFilter, DeliveryStatus, attempts, show_delivery};
pub use dismiss::{Dismissed, blocks_lane, dismiss, dismiss_many, dismiss_selected};
pub use events::{Event, EventFilter, SCANNED_MAX, show_event};
pub use head::{HeadOutcome, retry_now, skip};
pub use lists::{
    LIMIT_MAX, list_dead_letters, list_dead_letters_after, list_deliveries, list_events, list_subscribed_events,
};
pub use outdated::COMPARED_MAX;
#[doc(hidden)]
pub use preview::replay_refusals;
pub use preview::{ReplayPreview, preview_replay, replay_refusal};
pub use redeliver::redeliver;
#[doc(hidden)]
pub use replay::replay_in;
pub(in crate::store) use replay::{BATCH_MAX as REPLAY_BATCH_MAX, replay_batch};
pub use replay::{ReplaySettings, Replayed, SubjectOf, replay};

/// Returns the database's current time, which decides what is due.
pub async fn database_time(database: &Database) -> Result<jiff::Timestamp, DatabaseError> {
    clock::now(&database.session().await?).await
}
