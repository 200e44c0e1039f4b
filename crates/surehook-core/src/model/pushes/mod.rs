//! A push: its record while it is `running`, the native `payload` of its events, and its `result`.

pub mod payload;
pub mod result;
pub mod running;
