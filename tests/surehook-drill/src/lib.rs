//! The drill's components, as a library for its tests. Not part of the product.
#![cfg_attr(not(test), warn(unused_crate_dependencies))]

pub mod against;
pub mod audit;
pub mod collect;
mod drops;
pub mod faults;
pub mod forge;
pub mod http;
pub mod load;
mod minimum;
mod pacing;
pub mod plan;
pub mod records;
pub mod report;
pub mod run;
pub mod scenario;
pub mod stack;
pub mod store;
pub mod timeline;
pub mod verdict;
