//! Several workers on one backlog: killed, paused, cut off from the database, with clocks that are wrong.

pub(crate) mod clocks;
pub(crate) mod fleet;
#[cfg(feature = "crash-points")]
mod loops;
mod notifications;
mod outages;
mod pooler;
mod producers;
mod replica;
mod rolling;
mod takeover;
