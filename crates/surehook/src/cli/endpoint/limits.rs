//! Delivery options shared by `endpoint add` and `endpoint set`.

use clap::Args;
use surehook_outbox::model::endpoint::{Conflict, EndpointChange, OnDead};

use crate::cli::values::{header_map, parse_header, parse_ms, parse_s};

/// Settings that are added and changed in the same way.
#[derive(Debug, Default, Args)]
pub(in crate::cli) struct LimitArgs {
    /// Deadline of one attempt [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = parse_ms)]
    timeout: Option<i32>,
    /// The longest wait between two attempts [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = parse_ms)]
    retry_max_delay: Option<i32>,
    /// Answers that refuse a delivery until it is a dead letter [default: 5]
    #[arg(long, value_name = "N")]
    max_attempts: Option<i32>,
    /// Attempts without an answer until it is one [default: 20]
    #[arg(long, value_name = "N")]
    max_unanswered: Option<i32>,
    /// How long a delivery is tried at most [default: 3d]
    #[arg(long, value_name = "TIME", value_parser = parse_s)]
    max_age: Option<i32>,
    /// Requests at once from one worker process at most: the bound of its window [default: 256]
    #[arg(long, value_name = "N")]
    in_flight_max: Option<i32>,
    /// Requests per second from one worker process at most; 0 for no limit [default: no limit]
    #[arg(long, value_name = "N")]
    rate_max: Option<i32>,
    /// When a delivery dies: go on with the next, or stop until an operator acts [default: skip]
    #[arg(long, value_name = "WHAT", value_parser = OnDead::WORDS.to_vec())]
    on_dead: Option<String>,
    /// What an answer of 409 means [default: auto]
    #[arg(long, value_name = "WHAT", value_parser = Conflict::WORDS.to_vec())]
    conflict: Option<String>,
    /// A further request header, "Name: value". May be repeated; all of them together replace those that there were
    #[arg(long = "header", value_name = "HEADER", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Only events of this type: push; also create and delete (github, gitea) or tag_push (gitlab). May be repeated; replaces the list
    #[arg(long = "event-type", value_name = "TYPE")]
    event_types: Vec<String>,
}

impl LimitArgs {
    pub(in crate::cli) fn change(self) -> EndpointChange {
        EndpointChange {
            timeout_ms: self.timeout,
            retry_max_delay_ms: self.retry_max_delay,
            max_attempts: self.max_attempts,
            max_unanswered: self.max_unanswered,
            max_age_s: self.max_age,
            in_flight_max: self.in_flight_max,
            rate_max_per_s: self.rate_max.map(|rate| (rate != 0).then_some(rate)),
            on_dead: self.on_dead.as_deref().and_then(OnDead::from_word),
            conflict: self.conflict.as_deref().and_then(Conflict::from_word),
            headers: (!self.headers.is_empty()).then(|| header_map(self.headers)),
            event_types: (!self.event_types.is_empty()).then_some(Some(self.event_types)),
            ..EndpointChange::default()
        }
    }
}
