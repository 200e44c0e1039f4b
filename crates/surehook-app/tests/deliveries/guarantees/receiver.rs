//! A receiver that fails as the story says, and logs its requests.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use serde_json::Value;
use surehook_testkit::receiver::{MockResponse, Receiver, Request};

/// Takes the place of a status if the receiver closes the connection.
pub(super) const NO_RESPONSE: u16 = 0;

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    pub(super) scope: FaultScope,
    /// Every third request gets the second.
    pub(super) statuses: [u16; 2],
}

#[derive(Clone, Copy, Debug)]
pub(super) enum FaultScope {
    All,
    /// The refs with this prefix.
    Ref(&'static str),
    Type(&'static str),
    /// This many replicas take turns.
    AllReplicasButOneOf(u64),
}

/// A request other than a ping.
pub(super) struct LoggedRequest {
    /// The number of its event.
    pub(super) number: u64,
    pub(super) webhook_id: String,
    pub(super) path: String,
    pub(super) body: Bytes,
    pub(super) status: u16,
}

pub(super) struct FaultyReceiver {
    pub(super) server: Receiver,
    state: Arc<Mutex<ReceiverState>>,
}

#[derive(Default)]
struct ReceiverState {
    fault: Option<Fault>,
    requests: u64,
    last_failing_request: u64,
    log: Vec<LoggedRequest>,
}

impl FaultyReceiver {
    pub(super) async fn start() -> Self {
        let state = Arc::new(Mutex::new(ReceiverState::default()));
        let shared = Arc::clone(&state);
        Self { server: Receiver::start(move |request| shared.lock().unwrap().respond(request)).await, state }
    }

    pub(super) fn fail(&self, fault: Fault) {
        let mut state = self.state.lock().unwrap();
        state.fault = Some(fault);
        state.last_failing_request = u64::MAX;
    }

    pub(super) fn recover_after(&self, requests: u64) {
        let mut state = self.state.lock().unwrap();
        state.last_failing_request = state.last_failing_request.min(state.requests + requests);
    }

    pub(super) fn take_log(&self) -> Vec<LoggedRequest> {
        std::mem::take(&mut self.state.lock().unwrap().log)
    }
}

impl ReceiverState {
    fn respond(&mut self, request: &Request) -> MockResponse {
        self.requests += 1;
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        let status = self.status_for(&body);
        if let Some(number) = body["number"].as_u64() {
            let webhook_id = request.header("x-webhook-id").unwrap().to_owned();
            let path = request.path.clone();
            self.log.push(LoggedRequest { number, webhook_id, path, body: request.body.clone(), status });
        }
        if status == NO_RESPONSE { MockResponse::Close } else { MockResponse::status(status) }
    }

    fn status_for(&self, body: &Value) -> u16 {
        let Some(fault) = self.fault.filter(|_| self.requests <= self.last_failing_request) else { return 200 };
        let is_affected = match fault.scope {
            FaultScope::All => true,
            FaultScope::Ref(prefix) => body["ref"].as_str().is_some_and(|name| name.starts_with(prefix)),
            FaultScope::Type(event_type) => body["type"] == event_type,
            FaultScope::AllReplicasButOneOf(replicas) => !self.requests.is_multiple_of(replicas),
        };
        if is_affected { fault.statuses[usize::from(self.requests.is_multiple_of(3))] } else { 200 }
    }
}
