//! The gauges of individual endpoints.

use prometheus::{Encoder as _, IntGaugeVec, Opts, Registry, TextEncoder};

use super::family::append_gauges;

/// Appends the gauges to a metrics page, with the number of endpoints that have none.
pub fn append_to(
    mut page: Vec<u8>,
    (endpoints, omitted): (Vec<EndpointGauges>, i64),
) -> Result<Vec<u8>, prometheus::Error> {
    let registry = Registry::new();
    let gauge = |name: &str, help: &str, value: fn(&EndpointGauges) -> i64| {
        let family = IntGaugeVec::new(Opts::new(name, help), &["endpoint"])?;
        for endpoint in &endpoints {
            family.with_label_values(&[&endpoint.name]).set(value(endpoint));
        }
        registry.register(Box::new(family))
    };
    gauge("surehook_endpoint_pending", "Pending deliveries.", |endpoint| endpoint.pending)?;
    gauge("surehook_endpoint_dead_letters", "Dead letters awaiting an operator.", |endpoint| endpoint.dead_letters)?;
    gauge("surehook_endpoint_paused", "1 if the endpoint is paused.", |endpoint| endpoint.is_paused.into())?;
    gauge("surehook_endpoint_oldest_pending_age_seconds", "Age of the oldest pending delivery, or 0.", |endpoint| {
        endpoint.oldest_pending_age_s
    })?;
    gauge("surehook_endpoint_last_success_timestamp_seconds", "Unix time of the last success, or 0.", |endpoint| {
        endpoint.last_success_s
    })?;
    TextEncoder::new().encode(&registry.gather(), &mut page)?;
    append_gauges(page, &[("surehook_endpoints_omitted", "Endpoints without their own metrics.", omitted)])
}

/// The current state of one endpoint.
#[derive(Clone, Debug)]
pub struct EndpointGauges {
    /// The endpoint's name.
    pub name: String,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Pending deliveries, without published events that await fan-out.
    pub pending: i64,
    /// The age of the oldest, among the 100 lanes due first and the 100 due last; 0 if there is none.
    pub oldest_pending_age_s: i64,
    /// Dead letters awaiting replay or dismissal.
    pub dead_letters: i64,
    /// The Unix time of the last successful delivery; 0 if there was none.
    pub last_success_s: i64,
}
