//! Delivery options shared by `endpoint add` and `endpoint set`.

use clap::Args;
use clap::builder::PossibleValue;
use surehook_outbox::model::endpoint::OnDead;

use crate::app::endpoints::EndpointSettings;
use crate::cli::values::{parse_header, parse_ms, parse_s};

/// Retry limits, headers and event types.
#[derive(Debug, Default, Args)]
pub(in crate::cli) struct LimitArgs {
    /// The timeout of one attempt [default: 10s, growing to 60s if the receiver is slow]
    #[arg(long, value_name = "TIME", value_parser = parse_ms)]
    timeout: Option<i32>,
    /// The longest delay between attempts [default: 5m]
    #[arg(long, value_name = "TIME", value_parser = parse_ms)]
    retry_max_delay: Option<i32>,
    /// Rejected attempts allowed before dead-lettering [default: 5]
    #[arg(long, value_name = "N")]
    max_attempts: Option<i32>,
    /// Timeouts or connection failures allowed before dead-lettering. They count only while other deliveries to the
    /// endpoint succeed [default: 20]
    #[arg(long, alias = "max-unanswered", value_name = "N")]
    max_transient_failures: Option<i32>,
    /// How long a delivery is retried before dead-lettering [default: 3d]
    #[arg(long, value_name = "TIME", value_parser = parse_s)]
    max_age: Option<i32>,
    /// Maximum concurrent requests per worker [default: 256]
    #[arg(long, value_name = "N")]
    in_flight_max: Option<i32>,
    /// Maximum requests per second per worker; 0 for no limit [default: no limit]
    #[arg(long, value_name = "N")]
    rate_max: Option<i32>,
    /// After a dead letter, skip to the next delivery or block until an operator acts [default: skip]
    #[arg(long, value_name = "MODE", value_parser = OnDead::WORDS.to_vec())]
    on_dead: Option<String>,
    /// How a 409 response counts. auto accepts it if the delivery may be a duplicate [default: auto]
    #[arg(long, value_name = "MODE", value_parser = conflict_modes())]
    conflict: Option<String>,
    /// A custom request header, "Name: value". May be repeated; replaces all existing headers
    #[arg(long = "header", value_name = "HEADER", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// Only events of this type: push; also create and delete (github, gitea) or tag_push (gitlab). May be repeated; replaces the list
    #[arg(long = "event-type", value_name = "TYPE")]
    event_types: Vec<String>,
}

impl LimitArgs {
    pub(in crate::cli) fn into_settings(self) -> EndpointSettings {
        EndpointSettings {
            timeout_ms: self.timeout,
            retry_max_delay_ms: self.retry_max_delay,
            max_attempts: self.max_attempts,
            max_unanswered: self.max_transient_failures,
            max_age_s: self.max_age,
            in_flight_max: self.in_flight_max,
            rate_max_per_s: self.rate_max,
            on_dead: self.on_dead,
            conflict: self.conflict,
            headers: (!self.headers.is_empty()).then(|| self.headers.into_iter().collect()),
            event_types: (!self.event_types.is_empty()).then_some(self.event_types),
            ..EndpointSettings::default()
        }
    }
}

fn conflict_modes() -> [PossibleValue; 3] {
    ["auto".into(), "success".into(), PossibleValue::new("reject").alias("strike")]
}
