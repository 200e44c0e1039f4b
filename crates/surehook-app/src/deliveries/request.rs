//! Rebuilds a delivery's request for display. Attempts store only the response.

use surehook_outbox::http::SentRequest;
use surehook_outbox::store::claim::{self, Range};

use super::DeliveryView;
use crate::endpoints::probe::TestRequest;
use crate::mask::{HIDDEN, Mask};
use crate::{App, AppError, endpoints};

/// The stored body with the endpoint's current URL and headers, and with credentials hidden. `None` if the body has
/// expired, or the endpoint was removed or does not use HTTP.
pub async fn request(app: &App, delivery: &DeliveryView) -> Result<Option<TestRequest>, AppError> {
    let endpoint = endpoints::find(app, &delivery.endpoint_id.to_string()).await?;
    let session = app.database.session().await?;
    let Some(target) = claim::target_of(&session, delivery.endpoint_id).await? else { return Ok(None) };
    let range = Range {
        lane_id: delivery.lane_id,
        after_seq: delivery.seq - 1,
        until_seq: delivery.seq,
        format: endpoint.format,
    };
    let stored = claim::read_anywhere(&session, &[range]).await?.into_values().flatten().next();
    let Some(SentRequest { url, mut headers, body, .. }) =
        stored.and_then(|stored| SentRequest::preview(&target, &stored, 0))
    else {
        return Ok(None);
    };
    for (name, value) in &mut headers {
        if endpoint.settings.headers.keys().any(|custom| custom.eq_ignore_ascii_case(name)) {
            *value = Mask::Hide.header(name, value).to_owned();
        } else if name.contains("signature") {
            // With the body, a signature would let a reader repeat the request.
            *value = HIDDEN.into();
        } else if name.ends_with("timestamp") {
            *value = "(time of the attempt)".into();
        }
    }
    Ok(Some(TestRequest { url: Mask::Hide.url(&url), headers, body: String::from_utf8_lossy(&body).into_owned() }))
}
