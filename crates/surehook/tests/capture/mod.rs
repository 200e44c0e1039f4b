//! Captures that exhaust or crash a server.

mod large;
#[cfg(feature = "crash-points")]
mod suspension;
