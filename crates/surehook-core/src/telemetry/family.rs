//! Creates and registers metric families.

use prometheus::core::{Atomic, AtomicI64, Collector, GenericGauge};
use prometheus::{Encoder as _, IntCounterVec, IntGaugeVec, Opts, Registry, Result, TextEncoder};

/// Registers a metric, and returns a handle to it.
pub(super) fn register<M: Collector + Clone + 'static>(registry: &Registry, metric: M) -> Result<M> {
    registry.register(Box::new(metric.clone()))?;
    Ok(metric)
}

pub(super) fn counter_vec(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> Result<IntCounterVec> {
    register(registry, IntCounterVec::new(Opts::new(name, help), labels)?)
}

pub(super) fn gauge_vec(registry: &Registry, name: &str, help: &str, labels: &[&str]) -> Result<IntGaugeVec> {
    register(registry, IntGaugeVec::new(Opts::new(name, help), labels)?)
}

/// Registers gauges without labels, given by name, help and value.
pub(super) fn set_gauges<P: Atomic + 'static>(registry: &Registry, gauges: &[(&str, &str, P::T)]) -> Result<()> {
    for &(name, help, value) in gauges {
        register(registry, GenericGauge::<P>::new(name, help)?)?.set(value);
    }
    Ok(())
}

/// Appends gauges, given by name, help and value, to a metrics page.
pub(super) fn append_gauges(mut page: Vec<u8>, gauges: &[(&str, &str, i64)]) -> Result<Vec<u8>> {
    let registry = Registry::new();
    set_gauges::<AtomicI64>(&registry, gauges)?;
    TextEncoder::new().encode(&registry.gather(), &mut page)?;
    Ok(page)
}
