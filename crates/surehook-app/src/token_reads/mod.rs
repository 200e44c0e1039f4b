//! The only use cases that are open to tokens other than an administrator's.
//!
//! `repository` has those of repository tokens, and `owner` those of owner tokens. Each calls the ordinary use case,
//! and then removes what the token may not see, for owners in `owner_views`.

pub mod owner;
mod owner_views;
mod repository;
