//! Models of surehook's protocols, checked exhaustively within small bounds. Not part of the product.
//!
//! [`capture`] models capture, and [`delivery`] the workers. Each step is named after the function that it mirrors,
//! and pure product code is called directly. Each safeguard is a field of `Guards`, and disabling it must produce a
//! counterexample.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod capture;
pub mod checker;
pub mod delivery;
