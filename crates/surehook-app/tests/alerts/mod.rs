//! Alerts are opened, sent and resolved.

mod builds;
mod endpoints;
mod paging;
mod transitions;
