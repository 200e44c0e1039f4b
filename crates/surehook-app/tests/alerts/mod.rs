//! Alerts are opened, sent and resolved.

mod endpoints;
mod paging;
mod transitions;
