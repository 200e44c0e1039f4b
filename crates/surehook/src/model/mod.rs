//! Types and rules that several layers share. Nothing here performs I/O.

pub(crate) mod event;
pub(crate) mod filter;
