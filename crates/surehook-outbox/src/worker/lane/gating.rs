//! Asks the [`Gate`](crate::worker::Gate) of an endpoint whose `send` is gated.

use std::time::Duration;

use super::LaneRun;
use super::sending::NotSent;
use crate::model::delivery::Delivery;
use crate::store::lanes::record::Release;
use crate::worker::{Admitted, GatedRequest, Passage};

const ASK_AGAIN_AFTER: Release = Release::After(Duration::from_secs(2));

impl LaneRun {
    /// Succeeds only if the gate admits the delivery.
    pub(super) async fn pass_gate(&self, delivery: &Delivery) -> Result<Box<dyn Admitted>, NotSent> {
        let Some(gate) = &self.shared.settings.gate else {
            let reason = "only surehook serve or surehook worker can send for this endpoint";
            return Err(NotSent::Waiting(reason, ASK_AGAIN_AFTER));
        };
        let Delivery { event_id, delivery_id, .. } = *delivery;
        let request = GatedRequest {
            endpoint_id: self.target.endpoint_id,
            event_id,
            delivery_id,
            timeout: self.target.timeout(),
        };
        let admit = gate.admit(&self.shared.database, &request);
        match self.assessment(delivery).bounded("ask whether a delivery may be sent", admit).await {
            Some(Passage::Send(admitted)) => Ok(admitted),
            Some(Passage::Wait(reason)) => Err(NotSent::Waiting(reason, ASK_AGAIN_AFTER)),
            Some(Passage::Withhold) => Err(NotSent::Withheld),
            None => Err(NotSent::Postponed(ASK_AGAIN_AFTER)),
        }
    }

    /// Reports that an admitted delivery has no request in flight. If that fails, the request counts as abandoned.
    pub(super) async fn leave_gate(&self, delivery: &Delivery, admitted: &dyn Admitted, is_accepted: bool) {
        let ended = admitted.end(&self.shared.database, is_accepted);
        self.assessment(delivery).bounded("record the end of a request", ended).await;
    }
}
