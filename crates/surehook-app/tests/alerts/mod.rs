//! Alerts are opened, sent and resolved.

mod builds;
mod causes;
mod endpoints;
mod heartbeat;
mod paging;
mod transitions;
