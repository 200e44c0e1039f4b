//! Checks whether a newer event about the same subject has been delivered or is pending. Read-only.

use uuid::Uuid;

use super::dead_letters::DeadLetter;
use super::replay::{Replayed, SubjectOf};
use crate::store::{DatabaseError, Sql, column};

/// A replay is compared with at most this many of the lane's newest deliveries.
pub const COMPARED_MAX: i64 = 1_000;
/// Payloads read per query, to bound memory use.
const PAGE: usize = 20;

/// The delivery that is about to be sent again.
#[derive(Clone)]
pub(super) struct Original {
    pub(super) delivery_id: Uuid,
    pub(super) endpoint_id: Uuid,
    pub(super) ordering_key: String,
    pub(super) event_id: Uuid,
    pub(super) event_created_at: jiff::Timestamp,
}

impl From<&DeadLetter> for Original {
    fn from(letter: &DeadLetter) -> Self {
        let DeadLetter { delivery_id, endpoint_id, event_id, event_created_at, .. } = *letter;
        Self { delivery_id, endpoint_id, ordering_key: letter.ordering_key.clone(), event_id, event_created_at }
    }
}

/// The subject of a delivery and the position of its event.
pub(super) struct Topic {
    letter: Original,
    subject_of: SubjectOf,
    pub(super) subject: String,
    /// Orders the events of one enqueue call, which share a timestamp.
    pub(super) position: i32,
}

impl Topic {
    /// Returns `None` if the payload has no subject.
    pub(super) async fn read(
        client: &impl Sql,
        letter: Original,
        body: &[u8],
        subject_of: SubjectOf,
    ) -> Result<Option<Self>, DatabaseError> {
        let event = client
            .query_opt(
                "SELECT payload, position_in_call FROM outbox_events WHERE event_id = $1 AND created_at = $2",
                &[&letter.event_id, &letter.event_created_at],
            )
            .await?;
        let (payload, position): (Option<Vec<u8>>, i32) = match event {
            Some(event) => (Some(event.try_get(0)?), event.try_get(1)?),
            None => (None, i32::MAX),
        };
        let subject = subject_of(payload.as_deref().unwrap_or(body));
        Ok(subject.map(|subject| Self { letter, subject_of, subject, position }))
    }

    /// Compares with the lane's deliveries after `after_seq`. Age is that of the event, not the lane position, because
    /// a replay is queued behind newer events. Dead letters outdate nothing, so their payloads are not read.
    pub(super) async fn outdated_by(
        &self,
        client: &impl Sql,
        after_seq: i64,
    ) -> Result<Option<Replayed>, DatabaseError> {
        let letter = &self.letter;
        let later = client
            .query(
                "WITH newest AS (
                 SELECT d.delivery_id, d.event_id, d.event_created_at, d.seq
                   FROM outbox_lane_keys AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id
                  WHERE l.endpoint_id = $1 AND l.ordering_key = $2 AND d.event_id <> $5
                    AND d.seq > greatest($7, (SELECT min(mine.seq) FROM outbox_deliveries AS mine
                                               WHERE mine.delivery_id = $3 AND mine.lane_id = l.lane_id AND NOT mine.replay))
                    AND d.event_created_at >= $4
                  ORDER BY d.seq DESC LIMIT $6)
                 SELECT * FROM newest AS n
                  WHERE (SELECT q.state FROM outbox_dlq AS q WHERE q.delivery_id = n.delivery_id) IS DISTINCT FROM 'dead'
                  ORDER BY n.seq DESC",
                &[
                    &letter.endpoint_id,
                    &letter.ordering_key,
                    &letter.delivery_id,
                    &letter.event_created_at,
                    &letter.event_id,
                    &COMPARED_MAX,
                    &after_seq,
                ],
            )
            .await?;
        for page in later.chunks(PAGE) {
            let deliveries: Vec<Uuid> = column(page, |row| row.get("delivery_id"));
            let events: Vec<Uuid> = column(page, |row| row.get("event_id"));
            let created: Vec<jiff::Timestamp> = column(page, |row| row.get("event_created_at"));
            let rows = client
                .query(
                    "SELECT u.delivery_id, e.payload, s.status = 'published'
                       FROM unnest($1::uuid[], $2::uuid[], $3::timestamptz[]) WITH ORDINALITY AS u (delivery_id, event_id, created_at, nth)
                       JOIN outbox_events AS e ON e.event_id = u.event_id AND e.created_at = u.created_at
                       JOIN outbox_status AS s ON s.delivery_id = u.delivery_id AND s.status IN ('published', 'pending')
                      WHERE e.created_at > $4 OR e.position_in_call > $5
                      ORDER BY u.nth",
                    &[&deliveries, &events, &created, &letter.event_created_at, &self.position],
                )
                .await?;
            for row in rows {
                if (self.subject_of)(row.try_get(1)?).as_deref() == Some(self.subject.as_str()) {
                    let (by, published) = (row.try_get(0)?, row.try_get(2)?);
                    return Ok(Some(Replayed::Outdated { by, published, subject: self.subject.clone() }));
                }
            }
        }
        Ok(None)
    }
}
