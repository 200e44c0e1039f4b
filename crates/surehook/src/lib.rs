//! surehook: `git push`, and the webhook arrives.
//!
//! This crate builds the `surehook` binary; start with `surehook --help`. [`main`] runs the same command line from
//! another program. To send webhooks from your own service, use [`surehook_outbox`]. To verify them in a receiver, use
//! [`surehook_webhook`]. The hidden modules are the binary's internals and the released paths of items in the internal
//! crates, which ARCHITECTURE.md describes.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
mod compat;
#[doc(hidden)]
pub mod server;

#[doc(inline)]
pub use cli::main;
#[doc(hidden)]
pub use compat::*;
