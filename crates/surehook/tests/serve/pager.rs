//! The mock of PagerDuty as an endpoint of a [`World`].

use serde_json::Value;
use surehook_testkit::pager::{Pager, ROUTING_KEY};

use crate::world::World;

impl World {
    /// Registers the mock as an endpoint for alerts.
    pub(super) fn add_pager(&self, pager: &Pager) {
        let arguments = ["endpoint", "add", "pager", "--alerts", "--format", "pagerduty", "--secret", ROUTING_KEY];
        self.run(&[&arguments[..], &["--url", &pager.url(), "--allow-private"]].concat());
    }

    /// Waits for exactly this many triggers and resolves, and returns the last trigger.
    pub(super) async fn until_paged(&self, pager: &Pager, key: &str, triggers: usize, resolves: usize) -> Value {
        pager.wait_for(key, triggers, resolves).await.unwrap_or_else(|error| panic!("{error}\n{}", self.log()))
    }
}
