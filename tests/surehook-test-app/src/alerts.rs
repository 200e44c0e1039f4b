//! Single runs of the two checks that open and resolve alerts.

use serde_json::Value;
use surehook_app::alerts::AlertingTask;
use surehook_app::alerts::doctor::monitor::Monitor;
use surehook_app::{PageRequest, alerts};
use surehook_core::config::file::AlertsConfig;
use surehook_core::model::alerts::message::Origin;
use surehook_runtime::supervision::liveness::Liveness;
use surehook_runtime::supervision::loops::LoopProgress;
use surehook_runtime::supervision::periodic::PeriodicTask as _;

use crate::{TestApp, view};

impl TestApp {
    /// Runs every health check, and opens and resolves their alerts.
    pub async fn check_health(&self) {
        Box::pin(Monitor::new(self.app.clone()).run_once()).await.expect("the health checks run");
    }

    /// Opens and resolves the alerts about the outbox, and enqueues an event for each change of any alert.
    pub async fn send_alerts(&self) {
        let mut task = AlertingTask {
            origin: Origin { node: "test".into(), ..Origin::default() },
            database: self.database.clone(),
            wake: self.wake.clone(),
            config: AlertsConfig::default(),
            beat: Liveness::default().of("watch"),
        };
        task.run_once(&LoopProgress::default()).await.expect("the alert check runs");
    }

    /// The views of the open alerts, oldest first.
    pub async fn open_alerts(&self) -> Vec<Value> {
        let page = alerts::list(&self.app, alerts::AlertQuery::default(), PageRequest::first(100)).await;
        page.expect("the alerts are listed").items.into_iter().map(view).collect()
    }
}
