#![doc = include_str!("../README.md")]
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod envelope;
mod forge;
pub mod receiver;
pub mod secret;
pub mod signature;
pub mod store;

pub use forge::Forge;
pub use receiver::{Refused, Verified, Verifier};
pub use secret::{Secret, SecretError, Secrets};
pub use store::{BodyHash, Recorded, SeenStore, body_hash};
