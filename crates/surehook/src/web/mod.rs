//! HTTP routes. Handlers translate between HTTP and the layers below, and contain no SQL.

pub mod git;
pub(crate) mod health;
