//! Skips the deliveries that the endpoint's `send` withholds.

use std::ops::ControlFlow;
use std::time::Duration;

use super::{LaneRun, Step};
use crate::error::error_chain;
use crate::model::delivery::Delivery;
use crate::model::retry::Head;
use crate::model::send_mode::SendMode;
use crate::store::lanes::failing_lanes::{self, OrdinaryDelivery};
use crate::store::lanes::record::Release;
use crate::store::operate::redeliver::has_new_id;

/// The pause of a lane whose delivery could not be read.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How many withheld deliveries pass a failing head at once. Each costs a query.
const PASSING_MAX: usize = 50;

impl LaneRun {
    pub(super) fn may_withhold(&self, delivery: &Delivery) -> bool {
        !delivery.replay && self.target.settings().send_mode().withholds(&delivery.event_type)
    }

    /// The first deliveries behind the lane's head that will be withheld.
    pub(super) async fn withheld_behind(&self, head: &Delivery) -> Vec<OrdinaryDelivery> {
        let mode = self.target.settings().send_mode();
        if mode == SendMode::Always {
            return Vec::new();
        }

        let assessment = self.assessment(head);
        let query = async {
            let mut candidates = failing_lanes::ordinary_deliveries(&assessment.session().await?, &self.lane).await?;
            candidates.retain(|later| mode.withholds(&later.event_type));
            candidates.truncate(PASSING_MAX);

            let mut withheld = Vec::new();
            for later in candidates {
                if !has_new_id(&self.shared.database, self.lane.lane_id, later.seq).await? {
                    withheld.push(later);
                }
            }
            Ok(withheld)
        };
        assessment.bounded("find the withheld deliveries of a lane", query).await.unwrap_or_default()
    }

    /// Withholds a delivery that is not a replay, unless it is a redelivery under a new id. The released [`Delivery`]
    /// cannot gain a field for that, so it is read here.
    pub(super) async fn withhold_unless_requested(&self, delivery: &Delivery, head: Head) -> ControlFlow<Step> {
        match has_new_id(&self.shared.database, self.lane.lane_id, delivery.seq).await {
            Ok(true) => ControlFlow::Continue(()),
            Ok(false) => ControlFlow::Break(self.withhold(delivery, head)),
            Err(error) => {
                tracing::warn!(
                    endpoint = %self.target.name, delivery_id = %delivery.delivery_id, error = %error_chain(&error),
                    "cannot read whether a delivery is withheld; retrying"
                );
                self.release_unless_lost(delivery.seq - 1, head, Release::After(RETRY_AFTER));
                ControlFlow::Break(Step::Released)
            }
        }
    }
}
