//! Appends missing deliveries to the locked lanes of an endpoint that needs no router.

use jiff::Timestamp;
use surehook_runtime::postgres::session::Params;
use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};

use super::fragments::{IS_WANTED, LACKS_DELIVERY, WEBHOOKS};
use super::held_lanes::Lane;
use super::hold::Selection;
use crate::store::column;

/// A locked lane, and how far this step has filled it.
pub(super) struct LaneFill {
    pub(super) lane: Lane,
    /// The time at which the search for missing events continues.
    pub(super) from: Timestamp,
    /// The number of appended deliveries. The caller advances the lane's end by it.
    pub(super) added: i64,
}

/// The result of [`fill`].
#[derive(Default)]
pub(super) struct Filled {
    /// This many lanes, from the first, have no missing event left in the range.
    pub(super) complete_lanes: usize,
    pub(super) deliveries: i64,
}

/// Enqueues up to `events_max` missing events that are older than `before`. It finishes one lane before it starts the next.
pub(super) async fn fill(
    transaction: &Transaction<'_>,
    of: &Selection<'_>,
    lanes: &mut [LaneFill],
    before: Option<Timestamp>,
    events_max: i64,
) -> Result<Filled, DatabaseError> {
    if lanes.is_empty() {
        return Ok(Filled::default());
    }
    statement!(FILL_LANES = include_str!("sql/fill.sql"), IS_WANTED, WEBHOOKS, LACKS_DELIVERY);
    let lane_ids = column(lanes, |each| each.lane.lane_id);
    let keys = column(lanes, |each| each.lane.ordering_key.clone());
    let last_seqs = column(lanes, |each| each.lane.last_seq + each.added);
    let starts = column(lanes, |each| each.from);
    let params: Params<'_> =
        &[&of.endpoint_id, &of.format, &lane_ids, &keys, &last_seqs, &starts, &before, &events_max];
    let mut filled = Filled { complete_lanes: lanes.len(), deliveries: 0 };
    let mut events = 0_i64;
    for row in transaction.fetch_all(&FILL_LANES, params).await? {
        let index = row.try_get::<_, i64>("index")? as usize;
        let deliveries: i64 = row.try_get("deliveries")?;
        lanes[index].added += deliveries;
        lanes[index].from = row.try_get("last_at")?;
        filled.deliveries += deliveries;
        events += row.try_get::<_, i64>("events")?;
        // The limit was reached in this lane, so it and the following ones may have more missing events.
        if events == events_max {
            filled.complete_lanes = index;
        }
    }
    Ok(filled)
}
