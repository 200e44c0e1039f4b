//! Sends test webhooks through the workers' sender, without recording or retrying them.

use serde::Serialize;
use surehook_outbox::http::{Exchange, Sender};
use surehook_outbox::model::endpoint::Endpoint;
use surehook_outbox::routing::{Decision, Webhook};
use surehook_outbox::store::claim::{Delivery, target_of};
use surehook_outbox::store::operate::{database_time, show_event};
use surehook_outbox::{Database, DatabaseError};
use uuid::Uuid;

use crate::routing::preview;

/// How many of an endpoint's newest events are searched for one that passes its filters.
const SEARCHED_MAX: i64 = 1_000;

/// The content of a test.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Ping,
    Latest,
    Event(Uuid),
}

/// Why nothing was sent.
#[derive(Debug)]
pub(crate) enum ProbeError {
    /// The endpoint is removed, or is an in-process subscriber.
    NotHttp,
    /// No such event has the endpoint's scope and event types.
    NoEvent,
    /// The reason why the newest candidate is filtered out.
    Filtered(String),
    Database(DatabaseError),
}

impl From<DatabaseError> for ProbeError {
    fn from(error: DatabaseError) -> Self {
        Self::Database(error)
    }
}

/// The result of a test. One event can be several webhooks, such as `create` and `push`.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) event_id: Option<Uuid>,
    pub(crate) accepted: bool,
    pub(crate) attempts: Vec<Attempt>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Attempt {
    pub(crate) accepted: bool,
    pub(crate) error: Option<String>,
    pub(crate) duration_ms: u128,
    pub(crate) request: Option<Request>,
    pub(crate) response: Option<Response>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Request {
    pub(crate) url: String,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

#[derive(Debug, Serialize)]
pub(crate) struct Response {
    pub(crate) status_code: u16,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
    pub(crate) truncated: bool,
}

/// Renders the subject for the endpoint and sends each resulting webhook once.
pub(crate) async fn send(database: &Database, endpoint: &Endpoint, subject: Subject) -> Result<Report, ProbeError> {
    let target = target_of(&database.session().await?, endpoint.endpoint_id).await?;
    let target = target.filter(|target| target.url.starts_with("http")).ok_or(ProbeError::NotHttp)?;
    let (event_id, webhooks) = render(database, endpoint, subject).await?;
    let event = match event_id {
        Some(event_id) => show_event(database, event_id).await?,
        None => None,
    };
    let (event_type, aggregate_id) = event.map(|(event, _)| (event.event_type, event.aggregate_id)).unwrap_or_default();
    let sender = Sender::new();
    let mut attempts = Vec::new();
    for webhook in webhooks {
        let now = database_time(database).await?;
        let delivery = Delivery {
            // A new id, so that the receiver drops neither the test nor the real delivery as a duplicate.
            delivery_id: Uuid::new_v4(),
            headers: webhook.headers_json(),
            webhook_name: webhook.name,
            replay: false,
            event_id: event_id.unwrap_or_default(),
            event_type: event_type.clone(),
            aggregate_id: aggregate_id.clone(),
            // The remaining fields do not affect the request.
            seq: 0,
            event_created_at: now,
            aggregate_name: String::new(),
            body: None,
        };
        attempts.push(Attempt::from(sender.inspect(&target, &delivery, webhook.body, now.as_second()).await));
    }
    Ok(Report { event_id, accepted: attempts.iter().all(|attempt| attempt.accepted), attempts })
}

async fn render(
    database: &Database,
    endpoint: &Endpoint,
    subject: Subject,
) -> Result<(Option<Uuid>, Vec<Webhook>), ProbeError> {
    let only = match subject {
        Subject::Ping => return Ok((None, vec![preview::ping(database, endpoint).await?])),
        Subject::Latest => None,
        Subject::Event(event_id) => Some(event_id),
    };
    let mut first_reason = None;
    for event_id in
        surehook_outbox::store::operate::list_subscribed_events(database, endpoint, only, SEARCHED_MAX).await?
    {
        match preview::event(database, endpoint, event_id).await? {
            Some(Decision::Send(webhooks)) => return Ok((Some(event_id), webhooks)),
            Some(Decision::Skip(reason)) if first_reason.is_none() => first_reason = Some(reason),
            _ => {}
        }
    }
    Err(first_reason.map_or(ProbeError::NoEvent, ProbeError::Filtered))
}

impl From<Exchange> for Attempt {
    fn from(exchange: Exchange) -> Self {
        let Exchange { request, response_headers, response_truncated, accepted, sent, .. } = exchange;
        let text = |body: &[u8]| String::from_utf8_lossy(body).into_owned();
        Self {
            accepted,
            error: sent.error.filter(|_| !accepted),
            duration_ms: sent.duration.as_millis(),
            request: request.map(|sent| Request { url: sent.url, headers: sent.headers, body: text(&sent.body) }),
            response: sent.status_code.map(|status_code| Response {
                status_code,
                headers: response_headers,
                body: text(&sent.response_body.unwrap_or_default()),
                truncated: response_truncated,
            }),
        }
    }
}
