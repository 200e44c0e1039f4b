//! Recording events in the caller's transaction: the Rust side of `outbox_enqueue_many`.
//!
//! Unlike `publish`, this numbers the deliveries at once. If transaction A enqueues delivery 8 of a lane, the lane stays
//! locked until A ends. Transaction B waits, and then gets number 9, or 8 if A has rolled back.

use bytes::BytesMut;
use surehook_runtime::postgres::session::{LARGE_MESSAGE_BYTES, Params, expect_large_message};
use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};
use uuid::Uuid;

use crate::store::column;

/// An event to record. Fields that are `None` take their defaults.
#[derive(Clone, Debug, Default)]
pub struct NewEvent<'a> {
    /// The event type, such as `order.paid`.
    pub event_type: &'a str,
    /// The entity that the event is about. Its events are delivered in order.
    pub aggregate_id: &'a str,
    /// The exact bytes of the native body: JSON.
    pub payload: &'a [u8],
    /// Default: a new time-ordered UUID.
    pub event_id: Option<Uuid>,
    /// The aggregate's name, which endpoints of a group match; default: the aggregate id.
    pub aggregate_name: Option<&'a str>,
    /// Default: the aggregate id.
    pub ordering_key: Option<&'a str>,
    /// A second event with this key, type and aggregate is not recorded; default: none.
    pub idempotency_key: Option<&'a str>,
}

/// An event's body in a format other than native.
#[derive(Clone, Debug)]
pub struct Rendering<'a> {
    /// The zero-based index of its event.
    pub event: usize,
    /// The format.
    pub format: &'a str,
    /// Which webhook of the event this is.
    pub webhook_name: &'a str,
    /// Headers of the format: a JSON object of names and values.
    pub headers: &'a str,
    /// The exact bytes.
    pub body: &'a [u8],
}

/// The result of enqueuing an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Enqueued {
    /// Recorded; it takes effect when the transaction commits.
    New(Uuid),
    /// Nothing was recorded, because the idempotency key already belongs to this event.
    Already(Uuid),
}

impl Enqueued {
    fn of(event_id: Uuid, is_known: bool) -> Self {
        if is_known { Self::Already(event_id) } else { Self::New(event_id) }
    }

    /// The event's id.
    pub fn event_id(self) -> Uuid {
        match self {
            Self::New(id) | Self::Already(id) => id,
        }
    }
}

/// The SQLSTATE raised when an endpoint needs a format that was not rendered.
pub const FORMAT_NOT_RENDERED: &str = "SH001";

/// Records one event in the caller's transaction. It is delivered if and only if the transaction commits. An error
/// aborts the transaction. [Routed](crate::model::routing) endpoints get it through the job service; other endpoints get it
/// only if their format is native.
///
/// Other producers of the same ordering key block until the transaction ends, so call this late in it. Transactions
/// that enqueue several keys in different orders can deadlock (SQLSTATE 40P01); [`enqueue_many`] avoids that by locking
/// in a fixed order. Above READ COMMITTED, a busy lane causes SQLSTATE 40001. Retry the transaction in both cases.
/// [`publish`](crate::publish) has none of these restrictions.
pub async fn enqueue(transaction: &impl Sql, event: &NewEvent<'_>) -> Result<Enqueued, DatabaseError> {
    let mut enqueued = enqueue_many(transaction, std::slice::from_ref(event), None, &[]).await?;
    enqueued.pop().ok_or_else(|| DatabaseError::Unsuitable("outbox_enqueue_many returned no row".into()))
}

/// Records several events in order, with their renderings. Fails with SQLSTATE [`FORMAT_NOT_RENDERED`] if an endpoint
/// needs a format that is not in `rendered_formats`. If that is `None`, such endpoints are skipped.
pub async fn enqueue_many(
    transaction: &impl Sql,
    events: &[NewEvent<'_>],
    rendered_formats: Option<&[&str]>,
    renderings: &[Rendering<'_>],
) -> Result<Vec<Enqueued>, DatabaseError> {
    fan_out(transaction, events, rendered_formats, renderings, Caller::Producer).await
}

/// The payloads of a statement. Large ones leave room for the following parameters, which would otherwise double the
/// driver's buffer.
#[derive(Debug)]
struct Payloads<'a>(Vec<&'a [u8]>);

impl ToSql for Payloads<'_> {
    fn to_sql(&self, ty: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        const OTHER_PARAMETERS_BYTES: usize = 1024 * 1024;
        let bytes: usize = self.0.iter().map(|payload| payload.len()).sum();
        if bytes > LARGE_MESSAGE_BYTES {
            out.reserve(bytes + OTHER_PARAMETERS_BYTES);
        }
        self.0.to_sql(ty, out)
    }

    fn accepts(ty: &Type) -> bool {
        <Vec<&[u8]> as ToSql>::accepts(ty)
    }

    to_sql_checked!();
}

/// Who records events, which decides the privileges that it needs.
#[derive(Clone, Copy, Debug)]
pub(super) enum Caller<'a> {
    /// An application, which needs only `EXECUTE` on `outbox_enqueue_many`.
    Producer,
    /// surehook, which needs only privileges on the tables. `decisions` is a JSON array with one value of
    /// `outbox_events.routes` per event.
    Router { decisions: Option<&'a str> },
}

pub(super) async fn fan_out(
    transaction: &impl Sql,
    events: &[NewEvent<'_>],
    rendered_formats: Option<&[&str]>,
    renderings: &[Rendering<'_>],
    caller: Caller<'_>,
) -> Result<Vec<Enqueued>, DatabaseError> {
    let decisions = match caller {
        Caller::Producer => None,
        Caller::Router { decisions } => decisions,
    };
    let is_large = events.iter().any(|event| event.payload.len() > LARGE_MESSAGE_BYTES);
    if is_large {
        expect_large_message(transaction);
    }

    let omits_copies = is_large && decisions.is_some();
    let is_omitted = |r: &Rendering<'_>| omits_copies && events.get(r.event).is_some_and(|e| e.payload == r.body);
    let params: Params<'_> = &[
        &column(events, |e| e.event_type),
        &column(events, |e| e.aggregate_id),
        &Payloads(column(events, |e| e.payload)),
        &column(events, |e| e.event_id),
        &column(events, |e| e.aggregate_name),
        &column(events, |e| e.ordering_key),
        &column(events, |e| e.idempotency_key),
        &rendered_formats,
        &column(renderings, |r| i32::try_from(r.event + 1).unwrap_or(i32::MAX)),
        &column(renderings, |r| r.format),
        &column(renderings, |r| r.webhook_name),
        &column(renderings, |r| r.headers),
        &column(renderings, |r| (!is_omitted(r)).then_some(r.body)),
        &decisions,
    ];

    // Here, a body that is NULL stands for the payload of its event.
    statement!(
        FAN_OUT_LARGE = "
        SELECT event_id, already
          FROM outbox_fan_out($1, $2, $3::bytea[], $4, $5, $6, $7, $8, $9::integer[], $10, $11, $12,
               ARRAY(SELECT coalesce(b.body, ($3::bytea[])[b.event])
                       FROM unnest($13::bytea[], $9::integer[]) WITH ORDINALITY AS b (body, event, nth)
                      ORDER BY b.nth),
               $14::text::jsonb)
         ORDER BY event_position"
    );
    statement!(
        FAN_OUT = "
        SELECT event_id, already
          FROM outbox_fan_out($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14::text::jsonb)
         ORDER BY event_position"
    );
    statement!(
        ENQUEUE_MANY = "
        SELECT event_id, already FROM outbox_enqueue_many($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)
         ORDER BY event_position"
    );

    let (statement, params) = match caller {
        Caller::Producer => (&ENQUEUE_MANY, &params[..13]),
        Caller::Router { .. } if omits_copies => (&FAN_OUT_LARGE, params),
        Caller::Router { .. } => (&FAN_OUT, params),
    };

    let rows = transaction.fetch_all(statement, params).await?;
    Ok(rows.iter().map(|row| Enqueued::of(row.get(0), row.get(1))).collect())
}

statement!(
    #[cfg_attr(not(feature = "sqlx"), allow(dead_code, reason = "a test prepares it without the feature too"))]
    ENQUEUE_ONE = "
    SELECT event_id, already
      FROM outbox_enqueue_many(ARRAY[$1], ARRAY[$2], ARRAY[$3::bytea], ARRAY[$4::uuid],
                               ARRAY[$5], ARRAY[$6], ARRAY[$7])"
);

/// Records an event in a sqlx transaction.
#[cfg(feature = "sqlx")]
pub mod sqlx_adapter {
    use super::{Enqueued, NewEvent};

    /// Like [`super::enqueue`], in a sqlx transaction (`&mut *transaction`). An error aborts the transaction.
    pub async fn enqueue(connection: &mut sqlx::PgConnection, event: &NewEvent<'_>) -> Result<Enqueued, sqlx::Error> {
        let (event_id, already): (uuid::Uuid, bool) = sqlx::query_as(super::ENQUEUE_ONE.text())
            .bind(event.event_type)
            .bind(event.aggregate_id)
            .bind(event.payload)
            .bind(event.event_id)
            .bind(event.aggregate_name)
            .bind(event.ordering_key)
            .bind(event.idempotency_key)
            .fetch_one(connection)
            .await?;
        Ok(Enqueued::of(event_id, already))
    }
}
