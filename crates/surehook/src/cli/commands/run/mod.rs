//! The commands that run until they are stopped.

pub(crate) mod demo;
pub(crate) mod receive;
pub(crate) mod services;
