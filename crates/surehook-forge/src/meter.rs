//! The interface through which a client shares its connection's request budget with Git and with other servers.

use std::pin::Pin;
use std::time::Duration;

use surehook_core::model::forge::ForgeError;

/// The result of a [`Meter`]'s method.
pub type MeterFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A response that concerns the whole connection, as opposed to one repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The forge wants no request for this long.
    RateLimit(Duration),
    /// The forge does not know the token.
    Token,
}

/// The budget of one connection.
pub trait Meter: Send + Sync {
    /// Charges one request, and waits until it may be sent. Fails while the connection is held.
    fn admit(&self) -> MeterFuture<'_, Result<(), ForgeError>>;
    /// Holds the connection's other requests.
    fn report(&self, refusal: Refusal) -> MeterFuture<'_, ()>;
}
