//! Alerts are opened, sent and resolved.

mod advice;
mod builds;
mod causes;
mod conditions;
mod detection;
mod endpoints;
mod heartbeat;
mod members;
mod outbox_facts;
mod pager;
mod paging;
mod problem_causes;
mod replaced_pagers;
mod restarts;
mod retention;
mod tokens;
mod transitions;
mod updates;
mod wording;
