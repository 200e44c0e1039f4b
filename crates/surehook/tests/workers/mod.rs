//! Several workers on one backlog: killed, paused, cut off from the database, with clocks that are wrong.

mod clocks;
#[cfg(feature = "crash-points")]
mod loops;
mod news;
mod outages;
mod pooler;
mod producers;
mod replica;
mod rolling;
mod takeover;
mod yard;
