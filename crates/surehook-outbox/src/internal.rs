//! Helpers that the `surehook` crate shares with this one. They are not part of the API and may change in any release.

pub use crate::http::connect::resolve_public;
pub use crate::model::random::{generate_secret, random_key};
pub use crate::supervision::log_throttle::LogThrottle;
