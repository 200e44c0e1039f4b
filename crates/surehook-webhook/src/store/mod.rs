//! Detects duplicate deliveries by id. The `postgres` feature adds a PostgreSQL store.

use sha2::{Digest as _, Sha256};

#[cfg(feature = "postgres")]
pub mod postgres;

/// SHA-256 of a body.
pub type BodyHash = [u8; 32];

/// Hashes a body, to detect a duplicate whose content differs.
pub fn body_hash(body: &[u8]) -> BodyHash {
    Sha256::digest(body).into()
}

/// The result of [`SeenStore::record`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recorded {
    /// A new id. Respond with 202 once the work is done or durably queued.
    New,
    /// A duplicate. Respond with 409 and `X-Webhook-Duplicate: true`, which surehook counts as delivered.
    Seen {
        /// Whether the body equals the first one. It can differ after the sender is restored from a backup, but the
        /// delivery is still a duplicate.
        same_body: bool,
    },
}

/// Stores the ids of received deliveries. Commit each id together with the work that it triggers: if the id is kept and
/// the work is lost, the retry is discarded as a duplicate.
///
/// ```
/// use std::collections::HashMap;
/// use surehook_webhook::{BodyHash, Recorded, SeenStore, body_hash};
///
/// /// Forgets at exit: for tests.
/// #[derive(Default)]
/// struct InMemory(HashMap<String, BodyHash>);
///
/// impl SeenStore for InMemory {
///     type Error = std::convert::Infallible;
///     async fn record(&mut self, webhook_id: &str, hash: &BodyHash) -> Result<Recorded, Self::Error> {
///         Ok(match self.0.get(webhook_id) {
///             Some(known) => Recorded::Seen { same_body: known == hash },
///             None => {
///                 self.0.insert(webhook_id.into(), *hash);
///                 Recorded::New
///             }
///         })
///     }
/// }
/// # fn now<T>(future: impl Future<Output = T>) -> T {
/// #     let mut context = std::task::Context::from_waker(std::task::Waker::noop());
/// #     match std::pin::pin!(future).poll(&mut context) { std::task::Poll::Ready(value) => value, _ => unreachable!() }
/// # }
/// let mut store = InMemory::default();
/// assert_eq!(now(store.record("1", &body_hash(b"a")))?, Recorded::New);
/// assert_eq!(now(store.record("1", &body_hash(b"a")))?, Recorded::Seen { same_body: true });
/// assert_eq!(now(store.record("1", &body_hash(b"b")))?, Recorded::Seen { same_body: false });
/// # Ok::<(), std::convert::Infallible>(())
/// ```
pub trait SeenStore {
    /// A storage failure.
    type Error;

    /// Records an id. Among concurrent calls with the same new id, exactly one returns [`Recorded::New`]. On error,
    /// respond with 503 so that the sender retries.
    fn record(
        &mut self,
        webhook_id: &str,
        body_hash: &BodyHash,
    ) -> impl Future<Output = Result<Recorded, Self::Error>> + Send;
}
