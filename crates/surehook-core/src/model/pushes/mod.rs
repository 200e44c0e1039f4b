//! A push: its record while it is `running`, and the native `payload` of its events.

pub mod payload;
pub mod running;
