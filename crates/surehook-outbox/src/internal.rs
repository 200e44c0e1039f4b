//! Helpers that the `surehook` crate shares with this one. They are not part of the API and may change in any release.

use jiff::Timestamp;
use uuid::Uuid;

pub use crate::admin::jobs::service::{JobService, LaneReleases};
pub use crate::client::worker::{Listener, WorkerParts};
pub use crate::http::api::{ApiBody, ApiClient, ApiError};
pub use crate::http::connect::resolve_public;
use crate::http::direct::Direct;
pub use crate::http::proxy::{ProxyUse, proxy_use};
use crate::http::{Exchange, Sender, Sent};
pub use crate::model::random::{generate_secret, random_key};
pub use crate::model::subject::subject_of;
use crate::model::target::Target;
pub use crate::store::installation::encryption::rekey::finish_encryption;
pub use crate::store::installation::migrate::list::migrations;
pub use crate::store::jobs::DEFAULT_RATE;
pub use crate::store::jobs::catch_up::{CaughtUp, Resumed, catch_up, resume};
pub use crate::store::jobs::problems::job_problems;
pub use crate::store::jobs::step::JobDuties;
pub use crate::store::lanes::contention::LONG_LOCKED_LANES;
pub use crate::store::lanes::shared_lanes::{DELETE_SHARED_LANES, endpoints_with_shared_lanes};
pub use crate::store::lanes::worker_records::{
    forget_lost_workers, has_own_workers, has_worker_records, workers_before,
};
pub use crate::store::monitoring::alert_endpoints::{DeadAlert, dead_alerts, replay_alert};
pub use crate::store::operate::causes::{Failure, attempt_causes, last_failures};
pub use crate::store::operate::deliveries::response_headers;
pub use crate::store::operate::explain::{Summary, summaries};
pub use crate::store::operate::head::{retry_endpoint, retry_recovered};
pub use crate::store::operate::history::deliveries::deliveries_except;
pub use crate::store::operate::history::feed::feed_cursor_at;
pub use crate::store::operate::outdated::marking::mark_outdated_letters;
pub use crate::store::postgres::macros::read_row;
pub use crate::store::publishing::batch::RoutedBatch;
pub use crate::store::publishing::unmatched::unmatched_events;
pub use crate::supervision::log_throttle::LogThrottle;
pub use crate::tls::failure::connection_error_text;
pub use crate::tls::{certificates_only, crypto_provider, pem_section};
pub use crate::worker::schedule::ScheduleChanges;

/// Like [`Sender::send_direct`], with the certificates of an endpoint at the same URL.
pub async fn send_direct_as(
    sender: &Sender,
    to: &Direct,
    endpoint: Option<&Target>,
    message_id: Uuid,
    body: Vec<u8>,
    now: Timestamp,
) -> Sent {
    sender.send_direct_as(to, endpoint, message_id, body, now).await
}

/// The code of the first I/O, TLS, connection or database error among an error and its sources.
pub fn error_code(error: &(dyn std::error::Error + 'static)) -> Option<&'static str> {
    crate::error::sources(error).find_map(|error| {
        crate::store::postgres::error_code::database_code(error).or_else(|| crate::http::connection_code(error))
    })
}

/// The code of the reason why an exchange has no response, if one is known.
pub fn exchange_code(exchange: &Exchange) -> Option<&'static str> {
    exchange.cause_code
}

/// Declared SQL statements.
pub mod sql {
    pub use crate::store::postgres::reader_plans::fetch_planned;
    pub use crate::store::postgres::sql::{Fragment, RunStatement, Statement, fragment, statement};
}

/// The database's clock, and the correction of stored times after it was set back.
pub mod clock {
    pub use crate::store::installation::clock::{
        CHECK_TIMES, OUTBOX_TIMES, TimeColumns, TimeRule, UPDATE_TIMES, correct_outbox_times, correct_times, now,
    };
}

/// The conditions under which idle loops have work.
pub mod conditions {
    pub use crate::store::monitoring::work::{HAS_BUILD_DEADLINES, HAS_JOBS, NEEDS_STATISTICS};
    pub use crate::store::postgres::conditions::{Condition, evaluate};
}

/// Whether a running process may send from its database.
pub mod pause {
    pub use crate::model::pause::PauseState;
    pub use crate::store::installation::pause::{accept_copy, is_copy, mark_as_copy, stored_state, watch};
}

/// The runner for periodic tasks.
pub mod periodic {
    pub use crate::supervision::loops::LoopProgress;
    #[cfg(feature = "crash-points")]
    pub use crate::supervision::periodic::remote_control;
    pub use crate::supervision::periodic::{
        NextRun, OnFailure, OnStall, OnStop, PeriodicTask, Runner, StepOutcome, TaskHandle, TaskSpec, resume_panic,
        run_unsupervised,
    };
}

/// The error's message without any text of the connection string, which may hold a password.
pub fn settings_error_without_input(error: &crate::store::SettingsError) -> &str {
    error.without_input()
}

/// Declares that the pool connects to the server itself, which saves a short command the second connection that the
/// check for a pooler needs.
pub fn skip_pooler_check(database: &crate::Database) {
    database.skip_pooler_check();
}

/// The webhooks that one event has at one endpoint.
pub mod event_webhooks {
    pub use crate::model::send_mode::WITHHELD;
    pub use crate::store::operate::event_webhooks::{
        EventWebhook, decisive_deliveries, list, replace_body, withdraw, withheld_among,
    };
    pub use crate::store::operate::outdated::rule::outdating_event;
    pub use crate::store::operate::outdated::tags::has_higher_tag;
    pub use crate::store::operate::redeliver::redeliver_in;
}

/// The lanes that wait for a capture after a restore.
pub mod parking {
    pub use crate::store::operate::parking::{park_events, park_restored, release};
}

/// The rows that retention has kept.
pub mod kept {
    pub use crate::store::retention::kept::{
        HEADS_AWAITING_BUILDS, LETTERS_AWAITING_BUILDS, STORED_EVENTS, stored_deliveries,
    };
}

/// The state of the receivers behind endpoints.
pub mod receivers {
    pub use crate::store::monitoring::receivers::{ReceiverState, states};
}

/// The alerts that wait for a chat or a pager.
pub mod pending_alerts {
    pub use crate::store::monitoring::pending_alerts::{PendingAlert, STALE_ALERT, list, skip};
}

/// A delivery that is rolled back, for the self-check.
pub mod rehearsal {
    pub use crate::store::monitoring::rehearsal::{EVENT_TYPE, RehearsedDelivery, TemporaryEndpoint};
}

/// Backfills that can skip outdated pushes.
pub mod backfill {
    pub use crate::store::jobs::backfill::{create, create_in, preview};
    pub use crate::store::jobs::late::LateEvents;
    pub use crate::store::jobs::outdated::OutdatedPushes;
}

/// The events of deliveries that fail or wait.
pub mod failures {
    pub use crate::store::monitoring::aggregate_backlogs::{AggregateBacklog, aggregate_backlogs};
    pub use crate::store::monitoring::failures::{FailureGroup, Undelivered, groups};
}

/// The admission rule of HTTP requests.
pub mod admission {
    pub use crate::model::admission::{
        Account, IfBusy, MemoryRefusal, charge, charge_patiently, cost, exempt, is_filling_up, make_room,
        request_bytes_max, transient,
    };
}

/// The memory budget for large bodies.
pub mod memory {
    pub use crate::model::memory::{MemoryBusy, Reservation, Share, listings_max};
}

/// Reads of events and dead letters whose memory use is bounded.
pub mod bodies {
    pub use crate::store::operate::bodies::{
        DeliveryExcerpt, inspect_payloads, load_event, load_letter_body, load_payload, read_excerpt,
    };
    pub use crate::store::operate::dead_letters::find_dead_letter;
    pub use crate::store::operate::events::{EventKey, find_built_in, find_by_key, find_event};
    pub use crate::store::operate::lists::list_subscribed_keys;

    /// The event that a dead letter or pending delivery carries.
    pub fn event_of(delivery: &crate::store::endpoints::undelivered::Undelivered) -> EventKey {
        EventKey { event_id: delivery.event_id, created_at: delivery.event_created_at }
    }
}

/// Keeps the paths that templates have rendered consistent with the URLs of their endpoints.
pub mod paths {
    use crate::model::routing::{Subscription, Webhook};
    pub use crate::store::operate::new_paths::{PathRenderer, PathRendering, PathUpdate, RenderedPath, update_path};

    /// Records that `webhook` was rendered for the URL of `subscription`, so that it is never sent to another.
    pub fn bind_to_url(subscription: &Subscription, webhook: Webhook) -> Webhook {
        subscription.bind_to_url(webhook)
    }
}

/// Endpoints with all their settings.
pub mod endpoints {
    pub use crate::model::client_identity::{CertificateSummary, ClientIdentity, NewClientIdentity};
    pub use crate::model::invalid_reason::InvalidReason;
    pub use crate::model::owner::check_owner;
    pub use crate::model::scope::{MULTIPLE, SCOPES_MAX, Selector};
    pub use crate::model::send_mode::SendMode;
    pub use crate::model::settings::{
        APPLICATION_TYPES, Settings, SettingsChange, StoredEndpoint, default_result_within_s, endpoint_options,
    };
    pub use crate::model::shared_failure::SharedFailure;
    pub use crate::store::endpoints::endpoint_failures::{shared_failure, with_owner};
    pub use crate::store::endpoints::endpoint_lists::{
        EndpointBatch, EndpointColumns, EndpointName, all_batches, batches, ca_subjects, names,
    };
    pub use crate::store::endpoints::endpoint_rows::{
        EndpointError, add, find, find_by_id, in_scope, remove, resubscribe, set_paused, update,
    };
    pub use crate::store::endpoints::overlaps::{ScopeOverlap, has_overlap, overlaps};
    pub use crate::store::monitoring::alert_endpoints::{
        AlertEndpoint, alert_endpoint_ids, alert_endpoints, are_all_alert_endpoints_failing,
    };
    pub use crate::store::monitoring::endpoint_checks::{
        BuildDeadline, BuildFilter, BuildFilterBatch, FailingEndpoint, build_deadlines, build_filter_batches,
        build_filters, expecting_builds, expecting_usual_builds, failing, forget_retained_settings, has_alert_endpoint,
        has_application_events, named_event_types, recent_aggregates, retained_settings, url_receives_any,
        with_deliveries_of, with_filters,
    };
    pub use crate::store::monitoring::selections::{EventKinds, event_kinds, with_former_review_refs};
}

/// Jobs that erase the history of a removed endpoint or of an owner.
pub mod purges {
    pub use crate::store::jobs::purges::{
        Purge, PurgeStep, cancel, erased_endpoint_ids, find, list, resume, start, start_for_owner, step,
    };
}

/// Keeps all objects of an installation with one owner.
pub mod ownership {
    pub use crate::store::installation::migrate::ownership::{StrayObjects, find_strays, prepare_restore};
}

/// Whether the role of any process can maintain partitions.
pub mod partition_roles {
    pub use crate::store::retention::partition_roles::{MissingRole, of_workers};
}

/// The name of a rendering that only this endpoint gets.
pub fn private_name(name: &str, endpoint_id: Uuid) -> String {
    crate::model::routing::private_name(name, endpoint_id)
}
