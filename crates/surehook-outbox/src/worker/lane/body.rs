//! Gets a lane the body that its claim or read left in the database.

use std::pin::pin;
use std::time::Duration;

use surehook_runtime::error::error_chain;

use super::sending::Turn;
use super::{LaneRun, RENEW_EVERY};
use crate::model::delivery::Delivery;
use crate::model::retry::Head;
use crate::store::lanes::body_keys::BodyKey;
use crate::store::lanes::record::Release;
use crate::worker::bodies::{LoadProgress, SharedBody};

/// The pause of a lane whose body could not be read, or that has yielded to others.
const RETRY_AFTER: Duration = Duration::from_secs(2);

impl LaneRun {
    /// Waits for the body of a delivery. The error says when to try again, after a failure or if the lane must yield.
    ///
    /// The claim has been committed, so it counts as a crash if loading the body kills the process.
    pub(super) async fn load_body(&self, delivery: &Delivery, head: Head, turn: Turn) -> Result<SharedBody, Release> {
        let shared = &self.shared;
        let key = BodyKey::new(delivery, &self.target.format);
        let progress = LoadProgress::default();
        let mut loading = pin!(shared.bodies.load(&shared.database, &self.target, &key, &progress));

        // The failed attempt of the head is not reported yet, so the lease cannot be renewed.
        if matches!(turn, Turn::OutOfTurn) {
            let body = self.assessment(delivery).bounded("read the body of a later delivery", loading).await;
            return body.ok_or(Release::Now);
        }

        loop {
            tokio::select! {
                loaded = &mut loading => return loaded.map_err(|error| {
                    tracing::warn!(
                        endpoint = %self.target.name, delivery_id = %delivery.delivery_id, error = %error_chain(&error),
                        "cannot read the body of a delivery; retrying"
                    );
                    Release::After(RETRY_AFTER)
                }),
                () = tokio::time::sleep(RENEW_EVERY) => {}
                () = shared.stops.of(&self.target).cancelled() => {}
            }

            if self.should_release(0) {
                return Err(Release::Now);
            }
            // Another endpoint's receiver may be holding the memory, and must not keep this endpoint's pushes waiting.
            if progress.lacks_memory() && shared.limiter.should_yield(self.target.endpoint_id) {
                return Err(Release::After(RETRY_AFTER));
            }

            // The lane keeps its place in the queue for memory, which it would lose with its claim.
            self.renew_lease(delivery, head);
        }
    }
}
