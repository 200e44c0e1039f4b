//! Models of surehook's protocols, checked exhaustively within small bounds. Not part of the product.
//!
//! [`capture`] models capture, [`delivery`] the workers, and [`lease`] the servers of a storage. Each step is named after
//! the function that it mirrors, and pure product code is called directly. Each safeguard is a field of `Guards`, and
//! disabling it must produce a counterexample.
//!
//! Recovery is checked from every state along one schedule without faults, because stateright's `eventually` does not
//! handle cycles. Clock drift is not modeled. If the product's steps are reordered, the model must be changed by hand.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod capture;
pub mod checker;
pub mod delivery;
pub mod lease;
