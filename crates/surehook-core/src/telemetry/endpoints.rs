//! The gauges of individual endpoints.

use jiff::Timestamp;
use prometheus::{Encoder as _, IntGaugeVec, Opts, Registry, TextEncoder};

use super::family::append_gauges;
use super::metrics::Gauges;
use crate::model::alerts::delivery::EndpointFacts;

/// Appends the gauges to a metrics page, with the number of endpoints that have none.
pub fn append_to(mut page: Vec<u8>, gauges: &Gauges) -> Result<Vec<u8>, prometheus::Error> {
    let Gauges { delivery, endpoints, endpoints_omitted, .. } = gauges;
    let registry = Registry::new();
    let gauge = |name: &str, help: &str, value: &dyn Fn(&EndpointFacts) -> i64| {
        let family = IntGaugeVec::new(Opts::new(name, help), &["endpoint"])?;
        for endpoint in endpoints {
            family.with_label_values(&[&endpoint.name]).set(value(endpoint));
        }
        registry.register(Box::new(family))
    };
    gauge("surehook_endpoint_pending", "Pending deliveries.", &EndpointFacts::queued)?;
    gauge("surehook_endpoint_dead_letters", "Dead letters awaiting an operator.", &|endpoint| endpoint.dead_letters)?;
    gauge("surehook_endpoint_paused", "1 if the endpoint is paused.", &|endpoint| (!endpoint.is_active()).into())?;
    gauge("surehook_endpoint_oldest_pending_age_seconds", "Age of the oldest pending delivery, or 0.", &|endpoint| {
        endpoint.oldest_pending_at.map_or(0, |since| delivery.workers.age(since).as_secs())
    })?;
    gauge("surehook_endpoint_last_success_timestamp_seconds", "Unix time of the last success, or 0.", &|endpoint| {
        endpoint.last_success_at.map_or(0, Timestamp::as_second)
    })?;
    TextEncoder::new().encode(&registry.gather(), &mut page)?;
    append_gauges(page, &[("surehook_endpoints_omitted", "Endpoints without their own metrics.", *endpoints_omitted)])
}
