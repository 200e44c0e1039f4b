//! Views of an endpoint's stored settings. Signing secrets are never included.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::store::options::DeliveryOptions;
use utoipa::ToSchema;
use uuid::Uuid;

use crate::model::filter::{Pattern, PushFilter};
use crate::payload::formats::template::Template;

/// An endpoint's identity, state and limits.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct EndpointRecord {
    pub(crate) endpoint_id: Uuid,
    pub(crate) name: String,
    /// The URL without its userinfo.
    pub(crate) url: String,
    /// The id of the one repository or aggregate that it subscribes to.
    pub(crate) aggregate_id: Option<String>,
    /// The group that it subscribes to. If this and `aggregate_id` are null, it subscribes to all.
    pub(crate) aggregate_group: Option<String>,
    /// Null means every type except alerts.
    pub(crate) event_types: Option<Vec<String>>,
    /// The payload format.
    pub(crate) format: String,
    /// Custom request headers.
    pub(crate) headers: BTreeMap<String, String>,
    /// Whether requests are signed with two secrets.
    pub(crate) rotating_secret: bool,
    /// `active`, `paused` or `removed`.
    pub(crate) state: String,
    /// Why it is paused.
    pub(crate) state_reason: Option<String>,
    /// Whether each repository's events are delivered in order.
    pub(crate) ordered: bool,
    /// After a dead letter, `skip` continues with the next delivery and `block` waits for an operator.
    pub(crate) on_dead: String,
    /// How a 409 response counts: `auto`, `success`, or `strike` (a rejection).
    pub(crate) conflict: String,
    /// Whether the URL may resolve to a loopback or private address.
    pub(crate) allow_private: bool,
    /// The timeout of one attempt.
    pub(crate) timeout_ms: i32,
    /// The longest delay between attempts.
    pub(crate) retry_max_delay_ms: i32,
    /// Rejected attempts allowed before dead-lettering.
    pub(crate) max_attempts: i32,
    /// Timeouts or connection failures allowed before dead-lettering.
    pub(crate) max_unanswered: i32,
    /// Whether those failures also count while the whole endpoint is down.
    pub(crate) count_every_silence: bool,
    /// How long a delivery is retried.
    pub(crate) max_age_s: i32,
    /// The most concurrent requests per worker.
    pub(crate) in_flight_max: i32,
    /// The most requests per second per worker.
    pub(crate) rate_max_per_s: Option<i32>,
    pub(crate) last_success_at: Option<Timestamp>,
    pub(crate) created_at: Timestamp,
    pub(crate) updated_at: Timestamp,
}

impl From<Endpoint> for EndpointRecord {
    fn from(endpoint: Endpoint) -> Self {
        Self {
            endpoint_id: endpoint.endpoint_id,
            name: endpoint.name,
            url: endpoint.url,
            aggregate_id: endpoint.aggregate_id,
            aggregate_group: endpoint.aggregate_group,
            event_types: endpoint.event_types,
            format: endpoint.format,
            headers: endpoint.headers,
            rotating_secret: endpoint.secret_next.is_some(),
            state: endpoint.state.to_string(),
            state_reason: endpoint.state_reason,
            ordered: endpoint.ordered,
            on_dead: endpoint.on_dead.to_string(),
            conflict: endpoint.conflict.to_string(),
            allow_private: endpoint.allow_private,
            timeout_ms: endpoint.timeout_ms,
            retry_max_delay_ms: endpoint.retry_max_delay_ms,
            max_attempts: endpoint.max_attempts,
            max_unanswered: endpoint.max_unanswered,
            count_every_silence: endpoint.count_every_silence,
            max_age_s: endpoint.max_age_s,
            in_flight_max: endpoint.in_flight_max,
            rate_max_per_s: endpoint.rate_max_per_s,
            last_success_at: endpoint.last_success_at,
            created_at: endpoint.created_at,
            updated_at: endpoint.updated_at,
        }
    }
}

/// Options that adapt delivery to a receiver.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct OptionsView {
    /// The certificates that are trusted in addition to the system roots.
    pub(crate) ca_subjects: Vec<String>,
    /// Private networks that the URL may resolve to without `allow_private`.
    pub(crate) allowed_ranges: Vec<String>,
    /// Statuses that count as success in addition to 2xx.
    pub(crate) accept_statuses: Vec<u16>,
    /// Text before the digest in `X-Signature`.
    pub(crate) signature_prefix: Option<String>,
    /// Whether the URL was given with credentials.
    pub(crate) basic_auth: bool,
    /// Whether the timeout grows when the receiver is slow.
    pub(crate) adaptive_timeout: bool,
    /// The timeout of the next attempt.
    pub(crate) current_timeout_ms: i32,
}

impl From<DeliveryOptions> for OptionsView {
    fn from(options: DeliveryOptions) -> Self {
        Self {
            ca_subjects: options.ca_subjects,
            allowed_ranges: options.allowed_ranges,
            accept_statuses: options.accept_statuses,
            signature_prefix: options.signature_prefix,
            basic_auth: options.basic_auth,
            adaptive_timeout: options.adaptive_timeout,
            current_timeout_ms: options.current_timeout_ms,
        }
    }
}

/// The Jinja templates of a request.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct TemplateView {
    /// The path and query of the URL.
    pub(crate) path: Option<String>,
    /// Null sends the native payload.
    pub(crate) body: Option<String>,
    /// Null means JSON.
    pub(crate) content_type: Option<String>,
}

impl From<Template> for TemplateView {
    fn from(template: Template) -> Self {
        Self { path: template.path, body: template.body, content_type: template.content_type }
    }
}

/// The globs that a push must match. A leading `!` excludes.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub(crate) struct FilterView {
    pub(crate) branches: Vec<String>,
    pub(crate) tags: Vec<String>,
    /// Full ref names.
    pub(crate) refs: Vec<String>,
    /// Changed files or directories.
    pub(crate) paths: Vec<String>,
    /// Whether pushes that ask to skip CI are dropped.
    pub(crate) skip_ci: bool,
}

impl From<&PushFilter> for FilterView {
    fn from(filter: &PushFilter) -> Self {
        Self {
            branches: globs(&filter.refs.branches),
            tags: globs(&filter.refs.tags),
            refs: globs(&filter.refs.refs),
            paths: globs(&filter.paths),
            skip_ci: filter.skip_ci,
        }
    }
}

fn globs(patterns: &[Pattern]) -> Vec<String> {
    patterns.iter().map(Pattern::to_string).collect()
}
