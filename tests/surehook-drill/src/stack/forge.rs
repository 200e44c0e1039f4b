//! The receiver of the forge-format endpoint: it records every request, behind a gate of its own.

use bytes::Bytes;
use surehook_testkit::receiver::{MockResponse, Receiver};
use surehook_testkit::rng::SeededRng;

use super::gate::Gate;
use crate::forge::Format;

/// One response in this many is lost, so that repeats occur in every scenario.
const LOST_ONE_IN: u64 = 50;

pub(crate) struct ForgeReceiver {
    pub(crate) format: Format,
    pub(crate) gate: Gate,
    receiver: Receiver,
}

impl ForgeReceiver {
    pub(super) async fn start(format: Format, mut rng: SeededRng) -> std::io::Result<Self> {
        let gate = Gate::open(rng.split()).await?;
        let receiver =
            Receiver::start(
                move |_| if rng.one_in(LOST_ONE_IN) { MockResponse::Close } else { MockResponse::status(200) },
            )
            .await;
        gate.lead_to(&receiver.address().to_string());
        Ok(Self { format, gate, receiver })
    }

    /// Returns the id and body of each request, in order of arrival.
    pub(crate) fn requests(&self) -> Vec<(String, Bytes)> {
        let requests = self.receiver.requests().into_iter();
        requests.map(|request| (request.header("x-webhook-id").unwrap_or_default().to_owned(), request.body)).collect()
    }
}
