//! Alerts are opened, sent and resolved.

mod builds;
mod causes;
mod endpoints;
mod heartbeat;
mod members;
mod paging;
mod replaced_pagers;
mod restarts;
mod tokens;
mod transitions;
