//! Finds the stored body of a delivery, which is in its event, in a rendering, or in its dead letter.

use bytes::Bytes;
use jiff::Timestamp;
use surehook_runtime::postgres::session::{LARGE_MESSAGE_BYTES, expect_large_message};
use surehook_runtime::{DatabaseError, Fragment, RunStatement as _, Sql, fragment, read_row, statement};
use uuid::Uuid;

use crate::model::delivery::Delivery;

/// A query for the [`StoredWebhook`] of a delivery.
pub(in crate::store) const STORED_WEBHOOK: Fragment = fragment!(include_str!("sql/body_keys_stored.sql"));

/// [`STORED_WEBHOOK`], with the fields of a [`BodyKey`] as `$1` to `$5`.
const WEBHOOK_OF_KEY: Fragment = fragment!(
    STORED_WEBHOOK,
    LETTER = "$1::uuid",
    EVENT = "$2::uuid",
    CREATED_AT = "$3::timestamptz",
    FORMAT = "$4::text",
    NAME = "$5::text"
);

/// A body, with everything else that its row contributes to a request.
#[derive(Clone, Debug)]
pub(crate) struct StoredWebhook {
    event_type: String,
    aggregate_name: String,
    event_position: i32,
    headers: String,
    body: Bytes,
}

impl StoredWebhook {
    /// The only way to the body, so that it cannot be sent with the headers of another read.
    pub(crate) fn fill(self, delivery: &mut Delivery) {
        delivery.event_type = self.event_type;
        delivery.aggregate_name = self.aggregate_name;
        delivery.event_position = self.event_position;
        delivery.headers = self.headers;
        delivery.body = Some(self.body);
    }
}

/// Identifies a stored body. The deliveries of one event to endpoints of one format have the same key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct BodyKey {
    /// Set for a replay, whose body is in its dead letter.
    letter: Option<Uuid>,
    event_id: Uuid,
    event_created_at: Timestamp,
    format: String,
    webhook_name: String,
}

impl BodyKey {
    pub(crate) fn new(delivery: &Delivery, format: &str) -> Self {
        Self {
            letter: delivery.replay.then_some(delivery.delivery_id),
            event_id: delivery.event_id,
            event_created_at: delivery.event_created_at,
            format: format.to_owned(),
            webhook_name: delivery.webhook_name.clone(),
        }
    }

    /// `None` if the body is no longer stored.
    pub(crate) async fn size(&self, client: &impl Sql) -> Result<Option<usize>, DatabaseError> {
        let Self { letter, event_id, event_created_at, format, webhook_name } = self;
        statement!(READ_SIZE = "SELECT octet_length(w.body) FROM ({WEBHOOK_OF_KEY}) AS w", WEBHOOK_OF_KEY);
        let row =
            client.fetch_optional(&READ_SIZE, &[letter, event_id, event_created_at, format, webhook_name]).await?;
        row.map(|row| Ok(length(row.try_get(0)?))).transpose()
    }

    /// The whole body, which may have been replaced since it had `expected_bytes`. If this is cancelled, a connection that
    /// is still receiving a large body is not reused.
    pub(crate) async fn load_whole(
        &self,
        client: &impl Sql,
        expected_bytes: usize,
    ) -> Result<Option<StoredWebhook>, DatabaseError> {
        if expected_bytes > LARGE_MESSAGE_BYTES {
            expect_large_message(client);
        }
        self.load(client, usize::MAX).await
    }

    /// The first `bytes_max` bytes. It takes two copies of them while it runs.
    pub(crate) async fn load(
        &self,
        client: &impl Sql,
        bytes_max: usize,
    ) -> Result<Option<StoredWebhook>, DatabaseError> {
        let Self { letter, event_id, event_created_at, format, webhook_name } = self;
        let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX - 1);
        statement!(
            LOAD_WEBHOOK = "
            SELECT w.event_type, w.aggregate_name, w.event_position, w.headers::text, substr(w.body, 1, $6) AS body
              FROM ({WEBHOOK_OF_KEY}) AS w",
            WEBHOOK_OF_KEY
        );
        let row = client
            .fetch_optional(&LOAD_WEBHOOK, &[letter, event_id, event_created_at, format, webhook_name, &bytes_max])
            .await?;
        let Some(row) = row else { return Ok(None) };
        let body = Bytes::from(row.try_get::<_, Vec<u8>>("body")?);
        Ok(Some(read_row!(row => StoredWebhook { event_type, aggregate_name, event_position, headers; body })))
    }
}

/// Converts the result of `octet_length`.
pub(crate) fn length(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}
