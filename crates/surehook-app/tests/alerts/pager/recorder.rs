//! A pager that keeps the incidents of the messages that it has accepted.

use serde_json::{Value, json};
use surehook_test_app::TestApp;
use surehook_testkit::receiver::{MockResponse, Receiver};

use super::Seconds;

/// A repaired pager has its messages after this long, because they are retried at least once a minute.
pub(super) const CATCH_UP_S: Seconds = 120;

pub(super) struct Incident {
    /// The body of its first message.
    pub(super) trigger: Value,
    pub(super) resolved_at: Option<Seconds>,
}

pub(super) struct RecordingPager {
    receiver: Receiver,
    requests_read: usize,
    status: u16,
    /// The last time at which it was out of order.
    pub(super) failed_at: Option<Seconds>,
    pub(super) incidents: Vec<Incident>,
}

impl RecordingPager {
    /// Adds it as an alert endpoint.
    pub(super) async fn start(test: &TestApp) -> Self {
        let receiver = Receiver::accepting().await;
        test.add_endpoint("pager", &receiver.url("/"), json!({ "alerts": true, "retry_max_delay_ms": 30_000 })).await;
        Self { receiver, requests_read: 0, status: 200, failed_at: None, incidents: Vec::new() }
    }

    pub(super) fn respond_with(&mut self, status: u16) {
        self.status = status;
        self.receiver.respond_to_all(MockResponse::status(status));
    }

    pub(super) fn has_caught_up(&self, now: Seconds) -> bool {
        self.failed_at.is_none_or(|at| now - at >= CATCH_UP_S)
    }

    pub(super) fn open_incidents(&self) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().filter(|incident| incident.resolved_at.is_none())
    }

    /// Reads the new requests. Call it before the status changes.
    pub(super) fn read_messages(&mut self, now: Seconds) {
        let requests = self.receiver.requests().split_off(self.requests_read);
        self.requests_read += requests.len();
        if self.status != 200 {
            self.failed_at = Some(now);
            return;
        }
        for request in requests {
            let message: Value = serde_json::from_slice(&request.body).unwrap();
            println!("{now:>5} s  pager: {} {} {}", message["state"], message["dedup_key"], message["details"]);
            if message["state"] == "open" {
                self.incidents.push(Incident { trigger: message, resolved_at: None });
                continue;
            }
            for incident in &mut self.incidents {
                if incident.trigger["dedup_key"] == message["dedup_key"] {
                    incident.resolved_at.get_or_insert(now);
                }
            }
        }
    }
}
