//! Finds the stored body of a delivery, which is in its event, in a rendering, or in its dead letter.

use jiff::Timestamp;
use uuid::Uuid;

use crate::model::delivery::Delivery;
use crate::store::postgres::session::{LARGE_MESSAGE_BYTES, expect_large_message};
use crate::store::postgres::sql::{RunStatement as _, fragment, statement};
use crate::store::{DatabaseError, Sql};

/// The body of a delivery: that of the dead letter `{LETTER}`, or else the payload of `{EVENT}` from `{CREATED_AT}`, or
/// its rendering `{NAME}` in `{FORMAT}`. The values cannot use the aliases `q`, `v` and `b`.
pub(super) const STORED_BODY: &str = "
    coalesce((SELECT q.body FROM outbox_dlq AS q WHERE q.delivery_id = {LETTER}),
             CASE WHEN {FORMAT} = 'native'
                  THEN (SELECT v.payload FROM outbox_events AS v
                         WHERE NOT v.is_erased AND v.event_id = {EVENT} AND v.created_at = {CREATED_AT})
                  ELSE (SELECT b.body FROM outbox_bodies AS b
                         WHERE b.event_id = {EVENT} AND b.created_at = {CREATED_AT}
                           AND b.format = {FORMAT} AND b.webhook_name = {NAME}) END)";

/// [`STORED_BODY`], with the fields of a [`BodyKey`] as `$1` to `$5`.
const BODY_OF_KEY: &str = fragment!(
    STORED_BODY,
    LETTER = "$1::uuid",
    EVENT = "$2::uuid",
    CREATED_AT = "$3::timestamptz",
    FORMAT = "$4::text",
    NAME = "$5::text"
);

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
        statement!(READ_SIZE = "SELECT octet_length({BODY_OF_KEY})", BODY_OF_KEY);
        let row = client.fetch_one(&READ_SIZE, &[letter, event_id, event_created_at, format, webhook_name]).await?;
        Ok(row.try_get::<_, Option<i32>>(0)?.map(length))
    }

    /// The whole body, which may have been replaced since it had `expected_bytes`. If this is cancelled, a connection that
    /// is still receiving a large body is not reused.
    pub(crate) async fn load_whole(
        &self,
        client: &impl Sql,
        expected_bytes: usize,
    ) -> Result<Option<Vec<u8>>, DatabaseError> {
        if expected_bytes > LARGE_MESSAGE_BYTES {
            expect_large_message(client);
        }
        self.load(client, usize::MAX).await
    }

    /// The first `bytes_max` bytes. It takes two copies of them while it runs.
    pub(crate) async fn load(&self, client: &impl Sql, bytes_max: usize) -> Result<Option<Vec<u8>>, DatabaseError> {
        let Self { letter, event_id, event_created_at, format, webhook_name } = self;
        let bytes_max = i32::try_from(bytes_max).unwrap_or(i32::MAX - 1);
        statement!(LOAD_BODY = "SELECT substr({BODY_OF_KEY}, 1, $6)", BODY_OF_KEY);
        let row = client
            .fetch_one(&LOAD_BODY, &[letter, event_id, event_created_at, format, webhook_name, &bytes_max])
            .await?;
        Ok(row.try_get(0)?)
    }
}

/// Converts the result of `octet_length`.
pub(crate) fn length(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}
