//! Finds the deliveries that the endpoint's `send` withholds.
//!
//! A withheld delivery ends as `skipped`, with the cause `withheld`, and a rescue is its redelivery. Leaving it pending
//! until the build's deadline would block its lane. Creating no delivery would need a second path for filters,
//! rendering and retention.

use super::LaneRun;
use crate::model::delivery::Delivery;
use crate::store::lanes::failing_lanes::{self, OrdinaryDelivery};

/// How many withheld deliveries pass a failing head at once.
const PASSING_MAX: usize = 50;

impl LaneRun {
    /// Replays and redeliveries are requested explicitly, so they are never withheld.
    pub(super) fn is_withheld(&self, delivery: &Delivery) -> bool {
        let is_requested = delivery.replay || delivery.has_new_id;
        !is_requested && self.target.purpose().duty.withholds(&delivery.event_type)
    }

    /// The first deliveries behind the lane's head that will be withheld.
    pub(super) async fn withheld_behind(&self, head: &Delivery) -> Vec<OrdinaryDelivery> {
        let duty = self.target.purpose().duty;
        if !duty.leaves_to_forge() {
            return Vec::new();
        }

        let assessment = self.assessment(head);
        let query = async {
            let mut withheld = failing_lanes::ordinary_deliveries(&assessment.session().await?, &self.lane).await?;
            withheld.retain(|later| duty.withholds(&later.event_type));
            withheld.truncate(PASSING_MAX);
            Ok(withheld)
        };
        assessment.bounded("find the withheld deliveries of a lane", query).await.unwrap_or_default()
    }
}
