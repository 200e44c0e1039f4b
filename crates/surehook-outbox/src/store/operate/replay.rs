//! Replays a dead letter: queues the body stored in `outbox_dlq` again, under the same id or a new one.

use std::sync::Arc;

use surehook_runtime::crash::point;
use surehook_runtime::{Database, DatabaseError, RunStatement as _, Transaction, statement};
use uuid::Uuid;

use super::dead_letters::{DeadLetter, DeadLetterState, find_dead_letter};
use super::head::revive_head;
use super::outdated::tags::HigherTags;
use super::outdated::{Original, Placement, Topic};

/// Extracts a payload's subject, such as the ref of a push. An event is not replayed after a newer one with the same
/// subject. An event without a subject is never outdated, unless it is a pull request's that a surehook server relayed.
///
/// A newer event that has expired counts only if it is a push, or if its subject is the payload's JSON field `ref`.
pub type SubjectOf = fn(&[u8]) -> Option<String>;

/// Replay options.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplaySettings {
    /// Refuses the replay if the lane has a newer published or pending delivery with the same subject. `None` forces
    /// the replay, even if an earlier one was delivered.
    pub subject_of: Option<SubjectOf>,
    /// Uses a new delivery id, so that a receiver that drops duplicates processes it again.
    pub new_id: bool,
}

/// The outcome of [`replay`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replayed {
    /// Queued at the end of its lane.
    Appended {
        /// The id under which it is sent.
        delivery_id: Uuid,
        /// The number of deliveries ahead of it.
        ahead: i64,
    },
    /// It was blocking its lane, and is retried at its original position.
    Revived {
        /// The id under which it is sent.
        delivery_id: Uuid,
    },
    /// Refused: a replay is already pending.
    AlreadyReplaying,
    /// Refused: an earlier replay was delivered.
    AlreadyDelivered,
    /// Refused: it was replayed under a new id, which has its own dead letter.
    AlreadyReplaced {
        /// The other id.
        by: Option<Uuid>,
    },
    /// Refused: a newer event with the same subject was delivered, is pending, or was withheld because the forge sends it.
    /// For a tag in a surehook server's database, a later one with a higher version counts too.
    Outdated {
        /// The newer delivery. Nil if the history that would show it was removed without a summary.
        by: Uuid,
        /// Whether the newer delivery is published rather than pending or withheld.
        published: bool,
        /// The common subject, or a pattern such as `refs/tags/v*` for a higher tag.
        subject: String,
    },
    /// Refused: the endpoint was removed.
    EndpointRemoved,
    /// Refused: the body is no longer stored.
    BodyMissing,
    /// There is no such dead letter.
    Unknown,
}

impl Replayed {
    /// The reason for a refusal, as jobs record it. `None` if it was replayed.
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

/// Replays a dead letter atomically.
///
/// If the connection is lost, repeat the call: it returns `AlreadyReplaying` while the first replay is pending.
pub async fn replay(
    database: &Database,
    delivery_id: Uuid,
    settings: &ReplaySettings,
) -> Result<Replayed, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let done = replay_in(&transaction, delivery_id, settings).await?;
    if done.skip_word().is_none() {
        transaction.commit().await?;
        point("replay.committed");
    }
    Ok(done)
}

/// Like [`replay`], in a transaction that the caller commits. The `preview` module must apply the same checks.
pub async fn replay_in(
    transaction: &Transaction<'_>,
    delivery_id: Uuid,
    settings: &ReplaySettings,
) -> Result<Replayed, DatabaseError> {
    replay_placed(transaction, delivery_id, settings, Placement::Last, None).await
}

/// Like [`replay_in`], for a caller that replays many dead letters, and may move them afterwards.
pub(in crate::store) async fn replay_placed(
    transaction: &Transaction<'_>,
    delivery_id: Uuid,
    settings: &ReplaySettings,
    placement: Placement,
    higher_tags: Option<&Arc<HigherTags>>,
) -> Result<Replayed, DatabaseError> {
    let Some(letter) = find_dead_letter(transaction, delivery_id).await? else { return Ok(Replayed::Unknown) };
    if letter.body_bytes.is_none() {
        return Ok(Replayed::BodyMissing);
    }
    let topic = match settings.subject_of {
        Some(subject_of) => Topic::read(transaction, Original::from(&letter), subject_of).await?,
        None => None,
    };
    // Comparing payloads is slow, so only deliveries added from now on are compared under the lane's lock.
    let guard = match topic {
        Some(mut topic) => {
            topic.placement = placement;
            topic.higher_tags = higher_tags.cloned();
            let compared_until = last_seq(transaction, &letter).await?;
            Some((topic.outdated_by(transaction, 0).await?, topic, compared_until))
        }
        None => None,
    };
    point("replay.chosen");
    // No lock is needed: after a concurrent removal, maintenance cancels the delivery.
    statement!(ENDPOINT_EXISTS = "SELECT 1 FROM endpoints WHERE endpoint_id = $1 AND state <> 'removed'");
    let endpoint = transaction.fetch_optional(&ENDPOINT_EXISTS, &[&letter.endpoint_id]).await?;
    if endpoint.is_none() {
        return Ok(Replayed::EndpointRemoved);
    }
    let Some(lane) = lock(transaction, &letter).await? else { return Ok(Replayed::Unknown) };
    match lane.letter {
        DeadLetterState::Replaying => return Ok(Replayed::AlreadyReplaying),
        DeadLetterState::Replaced => return Ok(Replayed::AlreadyReplaced { by: lane.replaced_by }),
        DeadLetterState::Delivered if settings.subject_of.is_some() => return Ok(Replayed::AlreadyDelivered),
        DeadLetterState::Delivered | DeadLetterState::Dismissed | DeadLetterState::Dead => {}
    }
    if let Some((outdated, topic, compared_until)) = guard {
        let outdated = match outdated {
            _ if lane.is_blocked_by_dead_letter && topic.is_ordered() => topic.outdated_at_head_by(transaction).await?,
            None if lane.last_seq > compared_until => topic.outdated_by(transaction, compared_until).await?,
            outdated => outdated,
        };
        if let Some(outdated) = outdated {
            return Ok(outdated);
        }
    }
    let done = send_again(transaction, &letter, settings, &lane).await?;
    point("replay.written");
    Ok(done)
}

/// The last position in the dead letter's lane, or 0 if the lane was removed.
async fn last_seq(transaction: &Transaction<'_>, letter: &DeadLetter) -> Result<i64, DatabaseError> {
    statement!(
        READ_LAST_SEQ = "
        SELECT last_seq FROM outbox_lanes
         WHERE lane_id = (SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = $1 AND ordering_key = $2)"
    );
    let row = transaction.fetch_optional(&READ_LAST_SEQ, &[&letter.endpoint_id, &letter.ordering_key]).await?;
    row.map_or(Ok(0), |row| Ok(row.try_get(0)?))
}

/// The letter's lane and the letter, both locked.
struct Lane {
    lane_id: i64,
    last_seq: i64,
    done_seq: i64,
    /// The dead letter is the head of the lane and blocks it.
    is_blocked_by_dead_letter: bool,
    /// The dead letter's state under the lock.
    letter: DeadLetterState,
    replaced_by: Option<Uuid>,
}

/// Locks the lane and then the dead letter, in the same order as workers. Returns `None` if the dead letter is gone.
async fn lock(transaction: &Transaction<'_>, letter: &DeadLetter) -> Result<Option<Lane>, DatabaseError> {
    // Maintenance may have removed the idle lane.
    statement!(CREATE_LANE = "SELECT outbox_make_lanes(ARRAY[$1::uuid], ARRAY[$2::text], NULL)");
    transaction.run(&CREATE_LANE, &[&letter.endpoint_id, &letter.ordering_key]).await?;
    statement!(
        LOCK_LANE = "
        SELECT lane_id, last_seq, done_seq, coalesce(ready_at = 'infinity', false) AS blocked
          FROM outbox_lanes
         WHERE lane_id = (SELECT lane_id FROM outbox_lane_keys WHERE endpoint_id = $1 AND ordering_key = $2)
           FOR UPDATE"
    );
    let lane = transaction.fetch_one(&LOCK_LANE, &[&letter.endpoint_id, &letter.ordering_key]).await?;
    statement!(
        LOCK_LETTER = "SELECT state, lane_id, seq, replaced_by FROM outbox_dlq WHERE delivery_id = $1 FOR UPDATE"
    );
    let letter = transaction.fetch_optional(&LOCK_LETTER, &[&letter.delivery_id]).await?;
    let Some(letter) = letter else { return Ok(None) };
    let lane_id: i64 = lane.try_get("lane_id")?;
    let done_seq: i64 = lane.try_get("done_seq")?;
    let failed_position: (i64, i64) = (letter.try_get("lane_id")?, letter.try_get("seq")?);
    Ok(Some(Lane {
        lane_id,
        last_seq: lane.try_get("last_seq")?,
        done_seq,
        is_blocked_by_dead_letter: lane.try_get("blocked")? && failed_position == (lane_id, done_seq + 1),
        letter: letter.try_get("state")?,
        replaced_by: letter.try_get("replaced_by")?,
    }))
}

/// Queues the dead letter. The caller has locked it and its lane.
async fn send_again(
    transaction: &Transaction<'_>,
    letter: &DeadLetter,
    settings: &ReplaySettings,
    lane: &Lane,
) -> Result<Replayed, DatabaseError> {
    let delivery_id = if settings.new_id {
        replace(transaction, letter.delivery_id).await?
    } else {
        statement!(
            MARK_REPLAYING = "
            UPDATE outbox_dlq SET state = 'replaying', replays = replays + 1, updated_at = clock_timestamp()
             WHERE delivery_id = $1"
        );
        transaction.run(&MARK_REPLAYING, &[&letter.delivery_id]).await?;
        letter.delivery_id
    };
    let Lane { lane_id, last_seq, done_seq, .. } = *lane;
    if lane.is_blocked_by_dead_letter {
        set_head_id(transaction, lane_id, done_seq + 1, delivery_id).await?;
        revive_head(transaction, lane_id).await?;
        return Ok(Replayed::Revived { delivery_id });
    }
    statement!(
        INSERT_REPLAY = "
        INSERT INTO outbox_deliveries (lane_id, seq, delivery_id, event_id, event_created_at, webhook_name,
                                       aggregate_id, replay, created_at)
        SELECT $2, $3, q.delivery_id, q.event_id, q.event_created_at, q.webhook_name, q.aggregate_id, true,
               clock_timestamp()
          FROM outbox_dlq AS q WHERE q.delivery_id = $1"
    );
    transaction.run(&INSERT_REPLAY, &[&delivery_id, &lane_id, &(last_seq + 1)]).await?;
    statement!(
        EXTEND_LANE = "
        UPDATE outbox_lanes SET last_seq = last_seq + 1, ready_at = coalesce(ready_at, clock_timestamp())
         WHERE lane_id = $1"
    );
    transaction.run(&EXTEND_LANE, &[&lane_id]).await?;
    Ok(Replayed::Appended { delivery_id, ahead: last_seq - done_seq })
}

/// Sets the id of a locked lane's head. If that changes it, the receiver cannot have seen it.
async fn set_head_id(transaction: &Transaction<'_>, lane_id: i64, seq: i64, id: Uuid) -> Result<(), DatabaseError> {
    statement!(
        SET_HEAD_ID = "
        UPDATE outbox_deliveries SET delivery_id = $3, may_be_received = false
         WHERE lane_id = $1 AND seq = $2 AND delivery_id <> $3"
    );
    if transaction.run(&SET_HEAD_ID, &[&lane_id, &seq, &id]).await? > 0 {
        statement!(FORGET_ARRIVAL = "UPDATE outbox_lanes SET may_have_arrived = false WHERE lane_id = $1");
        transaction.run(&FORGET_ARRIVAL, &[&lane_id]).await?;
    }
    Ok(())
}

/// Copies a dead letter under a new id, marks the original as replaced, and returns the new id.
async fn replace(transaction: &Transaction<'_>, delivery_id: Uuid) -> Result<Uuid, DatabaseError> {
    let new_id = Uuid::new_v4();
    statement!(
        COPY_LETTER = "
        INSERT INTO outbox_dlq
               (delivery_id, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id,
                aggregate_name, webhook_name, format, headers, body, reason, attempts, last_status_code, last_error,
                lane_id, seq, event_created_at, failed_at, state, replays, updated_at, may_be_outdated)
        SELECT $2, endpoint_id, endpoint_name, url, ordering_key, event_id, event_type, aggregate_id,
               aggregate_name, webhook_name, format, headers, body, reason, 0, last_status_code, last_error,
               lane_id, seq, event_created_at, failed_at, 'replaying', 1, clock_timestamp(), may_be_outdated
          FROM outbox_dlq WHERE delivery_id = $1"
    );
    transaction.run(&COPY_LETTER, &[&delivery_id, &new_id]).await?;
    statement!(
        MARK_REPLACED = "
        UPDATE outbox_dlq SET state = 'replaced', replaced_by = $2, updated_at = clock_timestamp()
         WHERE delivery_id = $1"
    );
    transaction.run(&MARK_REPLACED, &[&delivery_id, &new_id]).await?;
    Ok(new_id)
}
