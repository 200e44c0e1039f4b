//! The metrics of the time from push to build start.

use prometheus::core::AtomicF64;
use prometheus::{Encoder as _, Registry, Result, TextEncoder};

use super::family::set_gauges;

/// The period that the gauges cover.
pub const PERIOD_S: i32 = 3_600;

/// Appends the percentiles to a metrics page. Without builds they are NaN, as in a summary.
pub fn append_to(mut page: Vec<u8>, p50_ms: Option<i64>, p95_ms: Option<i64>) -> Result<Vec<u8>> {
    let [p50_s, p95_s] = [p50_ms, p95_ms].map(|ms| ms.map_or(f64::NAN, |ms| ms as f64 / 1000.0));
    let gauges = [
        (
            "surehook_build_start_median_seconds",
            "Median time from push to build start in the last hour, or NaN.",
            p50_s,
        ),
        ("surehook_build_start_p95_seconds", "95th percentile of the time from push to build start.", p95_s),
    ];
    let registry = Registry::new();
    set_gauges::<AtomicF64>(&registry, &gauges)?;
    TextEncoder::new().encode(&registry.gather(), &mut page)?;
    Ok(page)
}
