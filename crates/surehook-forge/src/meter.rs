//! The interface through which a client shares its connection's request budget with Git and with other servers.

use std::pin::Pin;
use std::time::Duration;

use surehook_core::model::forges::ForgeError;

/// The result of a [`Meter`]'s method.
pub type MeterFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The budget of one connection.
pub trait Meter: Send + Sync {
    /// Charges one request, and waits until it may be sent. Fails while the connection is held.
    fn admit(&self) -> MeterFuture<'_, Result<(), ForgeError>>;
    /// Holds the connection's other requests, because the forge has reported a rate limit.
    fn hold(&self, wait: Duration) -> MeterFuture<'_, ()>;
}
