//! Alerts are opened, sent and resolved.

mod builds;
mod causes;
mod endpoints;
mod heartbeat;
mod members;
mod paging;
mod replaced_pagers;
mod tokens;
mod transitions;
