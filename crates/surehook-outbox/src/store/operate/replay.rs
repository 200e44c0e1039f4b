//! Sends a dead letter again: appended to its lane under the same id or a new one, with the bytes kept in `outbox_dlq`.

use uuid::Uuid;

use super::dead_letters::{DeadLetter, DeadLetterState, find_letter};
use super::head::revive_head;
use super::outdated::{Original, Topic};
use crate::crash::point;
use crate::store::{Database, DatabaseError, Transaction};

/// Reads from a payload what it is about, so that an older message about the same thing is not sent after a newer one:
/// for a push, the ref. None: it is about nothing that another message could outdate.
pub type SubjectOf = fn(&[u8]) -> Option<String>;

/// How a dead letter is replayed.
#[derive(Clone, Copy, Debug, Default)]
pub struct HowToReplay {
    /// Refuse it if a newer delivery of its lane about the same subject was published or waits to be. None: replay it
    /// anyway, also if a replay got through before.
    pub subject_of: Option<SubjectOf>,
    /// Under a new delivery id, so that a receiver that knows the old one does its work once more.
    pub new_id: bool,
}

/// What [`replay`] did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// It is the newest delivery of its lane now and goes out in its turn.
    Appended {
        /// The id that it goes out under.
        delivery_id: Uuid,
        /// How many deliveries go out before it.
        ahead: i64,
    },
    /// Its lane had stopped at it and goes on with it, in its old place.
    Revived {
        /// The id that it goes out under.
        delivery_id: Uuid,
    },
    /// Nothing was changed: a replay of it is on its way.
    AlreadyReplaying,
    /// Nothing was changed: a replay of it got through.
    AlreadyDelivered,
    /// Nothing was changed: it was sent again under another id, and is a dead letter of its own if that died.
    AlreadyReplaced {
        /// The other id.
        by: Option<Uuid>,
    },
    /// Nothing was changed: the receiver has been told, or is about to be told, something newer about the same subject.
    Outdated {
        /// The newer delivery.
        by: Uuid,
        /// Whether that one has arrived already; else it waits and goes out first.
        published: bool,
        /// What both are about.
        subject: String,
    },
    /// Nothing was changed: the endpoint was removed.
    EndpointRemoved,
    /// Nothing was changed: its bytes were lost.
    BodyMissing,
    /// There is no such dead letter.
    Unknown,
}

impl Replayed {
    /// Why it was passed over, in one word; None if it was replayed.
    pub fn skip_word(&self) -> Option<&'static str> {
        match self {
            Self::Appended { .. } | Self::Revived { .. } => None,
            Self::AlreadyReplaying => Some("already_replaying"),
            Self::AlreadyDelivered => Some("already_delivered"),
            Self::AlreadyReplaced { .. } => Some("already_replaced"),
            Self::Outdated { .. } => Some("outdated"),
            Self::EndpointRemoved => Some("endpoint_removed"),
            Self::BodyMissing => Some("body_missing"),
            Self::Unknown => Some("unknown"),
        }
    }
}

/// Replays a dead letter.
///
/// Ok: what was done, committed. Err: nothing was changed. Repeating it after an unclear end gives `AlreadyReplaying` if it
/// had been done. A receiver that knows the id answers 409 and does nothing; the sender counts that as delivered.
pub async fn replay(database: &Database, delivery_id: Uuid, how: &HowToReplay) -> Result<Replayed, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let done = replay_in(&transaction, delivery_id, how).await?;
    if done.skip_word().is_none() {
        transaction.commit().await?;
        point("replay.committed");
    }
    Ok(done)
}

/// The same within a transaction, which the caller commits if something was replayed.
pub(in crate::store) async fn replay_in(
    transaction: &Transaction<'_>,
    delivery_id: Uuid,
    how: &HowToReplay,
) -> Result<Replayed, DatabaseError> {
    let Some((letter, body)) = find_letter(transaction, delivery_id).await? else { return Ok(Replayed::Unknown) };
    let Some(body) = body else { return Ok(Replayed::BodyMissing) };
    let topic = match how.subject_of {
        Some(subject_of) => Topic::read(transaction, Original::from(&letter), &body, subject_of).await?,
        None => None,
    };
    // Most of it before the lane is locked, since many payloads may have to be read; then what came meanwhile.
    let guard = match topic {
        Some(topic) => {
            let looked_until = last_seq(transaction, &letter).await?;
            Some((topic.outdated_by(transaction, 0).await?, topic, looked_until))
        }
        None => None,
    };
    point("replay.chosen");
    // Not locked: a removal at the same moment leaves a delivery that the sweeper cancels.
    let endpoint_lives = transaction
        .query_opt("SELECT 1 FROM endpoints WHERE endpoint_id = $1 AND state <> 'removed'", &[&letter.endpoint_id])
        .await?;
    if endpoint_lives.is_none() {
        return Ok(Replayed::EndpointRemoved);
    }
    let Some(lane) = lock(transaction, &letter).await? else { return Ok(Replayed::Unknown) };
    match lane.letter {
        DeadLetterState::Replaying => return Ok(Replayed::AlreadyReplaying),
        DeadLetterState::Replaced => return Ok(Replayed::AlreadyReplaced { by: lane.replaced_by }),
        DeadLetterState::Delivered if how.subject_of.is_some() => return Ok(Replayed::AlreadyDelivered),
        DeadLetterState::Delivered | DeadLetterState::Dismissed | DeadLetterState::Dead => {}
    }
    // Where the lane stopped at it, it goes out in its old place: before everything that is newer.
    if let Some((outdated, topic, looked_until)) = guard.filter(|_| !lane.stopped_at_it) {
        let outdated = match outdated {
            None if lane.last_seq > looked_until => topic.outdated_by(transaction, looked_until).await?,
            outdated => outdated,
        };
        if let Some(outdated) = outdated {
            return Ok(outdated);
        }
    }
    let done = send_again(transaction, &letter, how, &lane).await?;
    point("replay.written");
    Ok(done)
}

/// The newest place in the letter's lane; 0 if the lane was swept away.
async fn last_seq(transaction: &Transaction<'_>, letter: &DeadLetter) -> Result<i64, DatabaseError> {
    let row = transaction
        .query_opt(
            "SELECT last_seq FROM outbox_lanes
              WHERE lane_id = (SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = $1 AND ordering_key = $2)",
            &[&letter.endpoint_id, &letter.ordering_key],
        )
        .await?;
    row.map_or(Ok(0), |row| Ok(row.try_get(0)?))
}

/// The letter's lane and the letter, both locked.
struct Lane {
    lane_id: i64,
    last_seq: i64,
    done_seq: i64,
    /// The letter is its head, and it goes no further.
    stopped_at_it: bool,
    /// How the letter stands now.
    letter: DeadLetterState,
    replaced_by: Option<Uuid>,
}

/// The lane is locked before the dead letter, as a worker that records does it. None: the letter is gone.
async fn lock(transaction: &Transaction<'_>, letter: &DeadLetter) -> Result<Option<Lane>, DatabaseError> {
    // The lane may have been swept away since, being idle; it is made again.
    transaction
        .execute(
            "SELECT outbox_make_lanes(ARRAY[$1::uuid], ARRAY[$2::text], NULL)",
            &[&letter.endpoint_id, &letter.ordering_key],
        )
        .await?;
    let lane = transaction
        .query_one(
            "SELECT lane_id, last_seq, done_seq, coalesce(ready_at = 'infinity', false) AS blocked
               FROM outbox_lanes
              WHERE lane_id = (SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = $1 AND ordering_key = $2) FOR UPDATE",
            &[&letter.endpoint_id, &letter.ordering_key],
        )
        .await?;
    let letter = transaction
        .query_opt(
            "SELECT state, lane_id, seq, replaced_by FROM outbox_dlq WHERE delivery_id = $1 FOR UPDATE",
            &[&letter.delivery_id],
        )
        .await?;
    let Some(letter) = letter else { return Ok(None) };
    let (lane_id, done_seq): (i64, i64) = (lane.try_get("lane_id")?, lane.try_get("done_seq")?);
    let died_at: (i64, i64) = (letter.try_get("lane_id")?, letter.try_get("seq")?);
    Ok(Some(Lane {
        lane_id,
        last_seq: lane.try_get("last_seq")?,
        done_seq,
        stopped_at_it: lane.try_get("blocked")? && died_at == (lane_id, done_seq + 1),
        letter: letter.try_get("state")?,
        replaced_by: letter.try_get("replaced_by")?,
    }))
}

/// Puts the letter, which is locked with its lane, on its way.
async fn send_again(
    transaction: &Transaction<'_>,
    letter: &DeadLetter,
    how: &HowToReplay,
    lane: &Lane,
) -> Result<Replayed, DatabaseError> {
    let delivery_id = if how.new_id {
        replace(transaction, letter.delivery_id).await?
    } else {
        transaction
            .execute(
                "UPDATE outbox_dlq SET state = 'replaying', replays = replays + 1, updated_at = clock_timestamp() WHERE delivery_id = $1",
                &[&letter.delivery_id],
            )
            .await?;
        letter.delivery_id
    };
    let Lane { lane_id, last_seq, done_seq, .. } = *lane;
    if lane.stopped_at_it {
        transaction
            .execute(
                "UPDATE outbox_deliveries SET delivery_id = $3 WHERE lane_id = $1 AND seq = $2 AND delivery_id <> $3",
                &[&lane_id, &(done_seq + 1), &delivery_id],
            )
            .await?;
        revive_head(transaction, lane_id).await?;
        return Ok(Replayed::Revived { delivery_id });
    }
    transaction
        .execute(
            "INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name, aggregate_id, replay, created_at)
             SELECT $2, $3, q.delivery_id, q.event_id, q.event_created_at, q.webhook_name, q.aggregate_id, true, clock_timestamp()
               FROM outbox_dlq AS q WHERE q.delivery_id = $1",
            &[&delivery_id, &lane_id, &(last_seq + 1)],
        )
        .await?;
    transaction
        .execute(
            "UPDATE outbox_lanes SET last_seq = last_seq + 1, ready_at = coalesce(ready_at, clock_timestamp()) WHERE lane_id = $1",
            &[&lane_id],
        )
        .await?;
    Ok(Replayed::Appended { delivery_id, ahead: last_seq - done_seq })
}

/// Makes a letter of its own under a new id from a dead letter, with the same bytes; returns the id. The old one says which.
async fn replace(transaction: &Transaction<'_>, delivery_id: Uuid) -> Result<Uuid, DatabaseError> {
    let new_id = Uuid::new_v4();
    transaction
        .execute(
            "INSERT INTO outbox_dlq (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id,
                    aggregate_name, webhook_name, format, headers, body, reason, attempts, last_status_code, last_error, lane_id, seq,
                    event_created_at, failed_at, state, replays, updated_at)
             SELECT $2, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id, aggregate_name, webhook_name,
                    format, headers, body, reason, 0, last_status_code, last_error, lane_id, seq, event_created_at, failed_at,
                    'replaying', 1, clock_timestamp()
               FROM outbox_dlq WHERE delivery_id = $1",
            &[&delivery_id, &new_id],
        )
        .await?;
    transaction
        .execute(
            "UPDATE outbox_dlq SET state = 'replaced', replaced_by = $2, updated_at = clock_timestamp() WHERE delivery_id = $1",
            &[&delivery_id, &new_id],
        )
        .await?;
    Ok(new_id)
}
