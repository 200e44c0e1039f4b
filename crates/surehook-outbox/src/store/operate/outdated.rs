//! Checks whether a newer event about the same subject has been delivered or is pending.

use uuid::Uuid;

use super::dead_letters::DeadLetter;
use super::replay::{Replayed, SubjectOf};
use crate::store::bodies::is_inspected;
use crate::store::{DatabaseError, Sql, column, read_row};

/// A replay is compared with at most this many of the lane's newest deliveries. In a surehook server's database, a push
/// is also compared with the newer pushes to its ref, in any lane.
pub const COMPARED_MAX: i64 = 1_000;
/// Payloads read per query, to bound memory use.
const PAGE: usize = 20;
/// The newest dead letters of an endpoint that are checked for later pushes.
const LETTERS_CHECKED_MAX: i64 = 1_000;

/// The endpoint's deliveries of the newest pushes to the ref of event `$2`, through the server's index
/// `outbox_events_by_repository_ref`. That index cuts long names, so the subjects must still be compared.
const OF_SAME_REF: &str = r#"
    SELECT d.delivery_id, d.event_id, d.event_created_at FROM outbox_events AS e CROSS JOIN LATERAL (
           SELECT d.delivery_id, d.event_id, d.event_created_at FROM outbox_deliveries AS d
            WHERE d.event_id = e.event_id AND d.created_at >= e.created_at
              AND (SELECT true FROM outbox_lane_keys AS k
                    WHERE k.endpoint_id = $1 AND k.ordering_key IN (e.ordering_key, e.event_id::text) AND k.lane_id = d.lane_id)
              AND coalesce((SELECT q.state IN ('replaying', 'delivered') FROM outbox_dlq AS q WHERE q.delivery_id = d.delivery_id), true)
           OFFSET 0) AS d
     WHERE e.event_type = 'RepositoryPushed' AND e.created_at >= $3 AND e.event_id <> $2
       AND (e.aggregate_id || ' ' || surehook_push_field(e.payload, 'ref')) COLLATE "C" = (
           SELECT aggregate_id || ' ' || surehook_push_field(payload, 'ref') FROM outbox_events WHERE event_id = $2 AND created_at = $3)
     ORDER BY e.created_at DESC LIMIT 100"#;

/// The payload, the position, and whether pushes are indexed by ref.
const EVENT: &str = concat!(
    "SELECT CASE WHEN ",
    is_inspected!("payload", "event_type"),
    " THEN payload END, position_in_call,
            event_type = 'RepositoryPushed' AND to_regclass('outbox_events_by_repository_ref') IS NOT NULL
       FROM outbox_events WHERE event_id = $1 AND created_at = $2"
);

/// The columns of [`EVENT`], from a dead letter. It counts as the last of its enqueue call.
const LETTER_OF_EXPIRED_EVENT: &str = concat!(
    "SELECT CASE WHEN ",
    is_inspected!("body", "event_type"),
    " THEN body END, 2147483647, false FROM outbox_dlq WHERE delivery_id = $1"
);

/// Those of the given deliveries that are published or pending, and whose event is newer than `$4` and `$5`.
const NEWER_PAYLOADS: &str = concat!(
    "SELECT u.delivery_id, e.payload, s.status = 'published'
       FROM unnest($1::uuid[], $2::uuid[], $3::timestamptz[]) WITH ORDINALITY AS u (delivery_id, event_id, created_at, nth)
       JOIN outbox_events AS e ON e.event_id = u.event_id AND e.created_at = u.created_at
       JOIN outbox_status AS s ON s.delivery_id = u.delivery_id AND s.status IN ('published', 'pending')
      WHERE (e.created_at > $4 OR e.position_in_call > $5) AND ",
    is_inspected!("e.payload", "e.event_type"),
    " ORDER BY u.nth"
);

/// The dead letters, among each endpoint's newest, after which a push to the same ref was published to that endpoint. It
/// uses the same index as [`OF_SAME_REF`]. An endpoint with more dead letters that are not outdated keeps its alert anyway.
const MAY_BE_OUTDATED: &str = r#"
    WITH RECURSIVE dead AS (
        (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' ORDER BY endpoint_id, cause LIMIT 1)
        UNION ALL
        SELECT (SELECT endpoint_id FROM outbox_dlq WHERE state = 'dead' AND endpoint_id > p.endpoint_id ORDER BY endpoint_id, cause LIMIT 1)
          FROM dead AS p WHERE p.endpoint_id IS NOT NULL)
    SELECT q.delivery_id, q.endpoint_id, q.ordering_key, q.event_id, q.event_created_at
      FROM dead AS f
     CROSS JOIN LATERAL (
               SELECT delivery_id, endpoint_id, ordering_key, event_id, event_created_at, event_type FROM outbox_dlq
                WHERE endpoint_id BETWEEN f.endpoint_id AND f.endpoint_id AND state = 'dead' AND NOT is_outdated
                ORDER BY endpoint_id DESC, failed_at DESC LIMIT $1) AS q
     CROSS JOIN LATERAL (
               SELECT aggregate_id || ' ' || surehook_push_field(payload, 'ref') AS ref, position_in_call FROM outbox_events
                WHERE event_id = q.event_id AND created_at = q.event_created_at AND q.event_type = 'RepositoryPushed' OFFSET 0) AS own
     CROSS JOIN LATERAL (
               SELECT FROM (SELECT e.event_id, e.created_at FROM outbox_events AS e
                             WHERE e.event_type = 'RepositoryPushed' AND e.created_at >= q.event_created_at
                               AND (e.aggregate_id || ' ' || surehook_push_field(e.payload, 'ref')) COLLATE "C" = own.ref
                               AND (e.created_at > q.event_created_at OR e.position_in_call > own.position_in_call)
                             ORDER BY e.created_at DESC LIMIT 100) AS e
                WHERE (SELECT true FROM outbox_status AS s
                        WHERE s.event_id = e.event_id AND s.created_at >= e.created_at AND s.endpoint_id = q.endpoint_id
                          AND s.status = 'published' LIMIT 1)
                LIMIT 1) AS later
     LIMIT 200"#;

/// Sets `is_outdated` in the dead letters that a replay would refuse, if a later push has been delivered and is not only
/// pending. It needs a surehook server's tables, and leaves the rest of a large number to the next calls.
pub async fn mark_outdated_letters(client: &impl Sql, subject_of: SubjectOf) -> Result<(), DatabaseError> {
    let has_letters = "SELECT EXISTS (SELECT FROM outbox_dlq WHERE state = 'dead' AND NOT is_outdated)
                          AND to_regclass('outbox_events_by_repository_ref') IS NOT NULL";
    if !client.query_one(has_letters, &[]).await?.try_get::<_, bool>(0)? {
        return Ok(());
    }
    let mut outdated = Vec::new();
    for row in &client.query(MAY_BE_OUTDATED, &[&LETTERS_CHECKED_MAX]).await? {
        let letter = read_row!(row => Original { delivery_id, endpoint_id, ordering_key, event_id, event_created_at });
        if let Some(topic) = Topic::read(client, letter, subject_of).await?
            && topic.outdated_by(client, 0).await?.is_some()
        {
            outdated.push(topic.letter.delivery_id);
        }
    }
    if outdated.is_empty() {
        return Ok(());
    }
    let sql = "UPDATE outbox_dlq SET is_outdated = true WHERE delivery_id = ANY (ARRAY(
                   SELECT delivery_id FROM outbox_dlq WHERE delivery_id = ANY ($1) FOR UPDATE SKIP LOCKED))";
    client.execute(sql, &[&outdated]).await.map(drop)
}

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
    /// It is a push, and pushes are indexed by ref.
    is_indexed: bool,
}

impl Topic {
    /// Returns `None` if the payload has no subject.
    pub(super) async fn read(
        client: &impl Sql,
        letter: Original,
        subject_of: SubjectOf,
    ) -> Result<Option<Self>, DatabaseError> {
        let row = match client.query_opt(EVENT, &[&letter.event_id, &letter.event_created_at]).await? {
            Some(event) => Some(event),
            None => client.query_opt(LETTER_OF_EXPIRED_EVENT, &[&letter.delivery_id]).await?,
        };
        let Some(row) = row else { return Ok(None) };
        let subject = row.try_get::<_, Option<&[u8]>>(0)?.and_then(subject_of);
        let position = row.try_get(1)?;
        let is_indexed = row.try_get(2)?;
        Ok(subject.map(|subject| Self { letter, subject_of, subject, position, is_indexed }))
    }

    /// Whether newer events share its lane. An unordered endpoint has a lane for each event.
    pub(super) fn is_ordered(&self) -> bool {
        self.letter.ordering_key != self.letter.event_id.to_string()
    }

    /// Compares with the lane's deliveries after `after_seq`. Age is that of the event, not the lane position, because
    /// a replay is queued behind newer events. Dead letters outdate nothing, so their payloads are not read.
    pub(super) async fn outdated_by(
        &self,
        client: &impl Sql,
        after_seq: i64,
    ) -> Result<Option<Replayed>, DatabaseError> {
        let letter = &self.letter;
        let mut later = client
            .query(
                "WITH newest AS (
                 SELECT d.delivery_id, d.event_id, d.event_created_at, d.seq
                   FROM outbox_lane_keys AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id
                  WHERE l.endpoint_id = $1 AND l.ordering_key = $2 AND d.event_id <> $5
                    AND d.seq > greatest($7, (SELECT min(mine.seq) FROM outbox_deliveries AS mine
                                               WHERE mine.delivery_id = $3 AND mine.lane_id = l.lane_id AND NOT mine.replay))
                    AND d.event_created_at >= $4
                  ORDER BY d.seq DESC LIMIT $6)
                 SELECT n.delivery_id, n.event_id, n.event_created_at FROM newest AS n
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
        if self.is_indexed && after_seq == 0 {
            let of_same_ref =
                client.query(OF_SAME_REF, &[&letter.endpoint_id, &letter.event_id, &letter.event_created_at]).await?;
            later.splice(..0, of_same_ref);
        }
        for page in later.chunks(PAGE) {
            let deliveries: Vec<Uuid> = column(page, |row| row.get("delivery_id"));
            let events: Vec<Uuid> = column(page, |row| row.get("event_id"));
            let created: Vec<jiff::Timestamp> = column(page, |row| row.get("event_created_at"));
            let rows = client
                .query(NEWER_PAYLOADS, &[&deliveries, &events, &created, &letter.event_created_at, &self.position])
                .await?;
            for row in rows {
                if (self.subject_of)(row.try_get(1)?).as_deref() == Some(self.subject.as_str()) {
                    let by = row.try_get(0)?;
                    let published = row.try_get(2)?;
                    return Ok(Some(Replayed::Outdated { by, published, subject: self.subject.clone() }));
                }
            }
        }
        Ok(None)
    }
}
