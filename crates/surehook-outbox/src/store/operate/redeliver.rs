//! Queues a finished delivery again, whether it was published, skipped or dead-lettered.

use surehook_runtime::{Database, DatabaseError, RunStatement as _, Sql, Transaction, read_row, statement};
use uuid::Uuid;

use super::dead_letters::{DeadLetterState, find_dead_letter};
use super::outdated::{Original, OutdatedCheck, Placement};
use super::preview::replay_refusal;
use super::replay::{ReplaySettings, Replayed, SubjectOf, read_letters, replay_in};

/// Appends a finished delivery to its lane, with the same body. A dead letter is [replayed](super::replay()).
///
/// Returns [`Replayed::AlreadyReplaying`] while the delivery is pending, and [`Replayed::BodyMissing`] once retention has
/// removed its event, or a purge has erased it. Each successful call causes one more delivery.
pub async fn redeliver(
    database: &Database,
    delivery_id: Uuid,
    settings: &ReplaySettings,
) -> Result<Replayed, DatabaseError> {
    let mut session = database.session().await?;
    let transaction = session.transaction().await?;
    let outcome = redeliver_in(&transaction, delivery_id, settings).await?;
    if outcome.skip_word().is_none() {
        transaction.commit().await?;
    }
    Ok(outcome)
}

/// Like [`redeliver`], in a transaction that the caller commits.
pub async fn redeliver_in(
    transaction: &Transaction<'_>,
    delivery_id: Uuid,
    settings: &ReplaySettings,
) -> Result<Replayed, DatabaseError> {
    // Read before the dead letter: if the delivery has finished here, its dead letter is visible below.
    let entry = newest_entry(transaction, delivery_id).await?;
    Ok(match (find_dead_letter(transaction, delivery_id).await?, entry) {
        (Some(letter), _) if letter.state == DeadLetterState::Delivered && letter.body_bytes.is_some() => {
            let Some(letter) = read_letters(transaction, &[delivery_id]).await?.pop() else {
                return Ok(Replayed::Unknown);
            };
            let check = start_check(transaction, &letter.original, settings).await?;
            match outdated(transaction, check, letter.original).await? {
                Some(outdated) => outdated,
                None => replay_in(transaction, delivery_id, &ReplaySettings { subject_of: None, ..*settings }).await?,
            }
        }
        (Some(_), _) => replay_in(transaction, delivery_id, settings).await?,
        (None, None) => Replayed::Unknown,
        (None, Some(entry)) => match entry.refusal() {
            Some(refusal) => refusal,
            None => append(transaction, &entry, settings).await?,
        },
    })
}

/// Returns the reason why [`redeliver`] would refuse a delivery now, without locking or changing anything. It does not
/// check that the delivery's event is still stored.
pub async fn refusal(
    database: &Database,
    delivery_id: Uuid,
    subject_of: SubjectOf,
) -> Result<Option<Replayed>, DatabaseError> {
    match replay_refusal(database, delivery_id, Some(subject_of)).await? {
        Some(Replayed::Unknown | Replayed::AlreadyDelivered) => {}
        of_dead_letter => return Ok(of_dead_letter),
    }

    let session = database.session().await?;
    let Some(entry) = newest_entry(&session, delivery_id).await? else { return Ok(Some(Replayed::Unknown)) };
    if let Some(refusal) = entry.refusal() {
        return Ok(Some(refusal));
    }
    let settings = ReplaySettings { subject_of: Some(subject_of), new_id: false };
    let check = start_check(&session, &entry.original, &settings).await?;
    outdated(&session, check, entry.original).await
}

/// A row of `outbox_deliveries`, with the state of its lane and endpoint.
struct Entry {
    original: Original,
    lane_id: i64,
    seq: i64,
    pending: bool,
    endpoint_removed: bool,
}

impl Entry {
    fn refusal(&self) -> Option<Replayed> {
        if self.endpoint_removed {
            return Some(Replayed::EndpointRemoved);
        }
        self.pending.then_some(Replayed::AlreadyReplaying)
    }
}

async fn newest_entry(client: &impl Sql, delivery_id: Uuid) -> Result<Option<Entry>, DatabaseError> {
    statement!(
        FIND_NEWEST_ENTRY = "
        SELECT d.event_id, d.event_created_at, d.lane_id, d.seq, l.endpoint_id, l.ordering_key, l.last_seq,
               d.seq > l.done_seq AS pending, p.state = 'removed' AS endpoint_removed
          FROM outbox_deliveries AS d
          JOIN outbox_lanes AS l ON l.lane_id = d.lane_id
          JOIN endpoints AS p ON p.endpoint_id = l.endpoint_id
         WHERE d.delivery_id = $1 ORDER BY d.lane_id DESC, d.seq DESC LIMIT 1"
    );
    let Some(row) = client.fetch_optional(&FIND_NEWEST_ENTRY, &[&delivery_id]).await? else { return Ok(None) };
    let original = read_row!(row => Original {
        endpoint_id, ordering_key, event_id, event_created_at, last_seq;
        delivery_id, placement: Placement::Last,
    });
    Ok(Some(read_row!(row => Entry { lane_id, seq, pending, endpoint_removed; original })))
}

async fn append(
    transaction: &Transaction<'_>,
    entry: &Entry,
    settings: &ReplaySettings,
) -> Result<Replayed, DatabaseError> {
    let original = &entry.original;
    if !retain_event(transaction, original).await? {
        return Ok(Replayed::BodyMissing);
    }
    // Most payloads are compared before the lane is locked, because producers wait for that lock.
    let check = start_check(transaction, original, settings).await?;
    statement!(LOCK_LANE = "SELECT last_seq, done_seq FROM outbox_lanes WHERE lane_id = $1 FOR UPDATE");
    let Some(lane) = transaction.fetch_optional(&LOCK_LANE, &[&entry.lane_id]).await? else {
        return Ok(Replayed::Unknown);
    };
    let last_seq: i64 = lane.try_get(0)?;
    let done_seq: i64 = lane.try_get(1)?;
    if newest_entry(transaction, original.delivery_id).await?.is_some_and(|newest| newest.seq != entry.seq) {
        return Ok(Replayed::AlreadyReplaying);
    }
    if let Some(outdated) = outdated(transaction, check, Original { last_seq, ..original.clone() }).await? {
        return Ok(outdated);
    }
    let delivery_id = if settings.new_id { Uuid::new_v4() } else { original.delivery_id };
    statement!(APPEND_DELIVERY = include_str!("sql/redeliver_append.sql"));
    Ok(match transaction.run(&APPEND_DELIVERY, &[&entry.lane_id, &entry.seq, &(last_seq + 1), &delivery_id]).await? {
        0 => Replayed::Unknown,
        _ => Replayed::Appended { delivery_id, ahead: last_seq - done_seq },
    })
}

/// Returns whether the event exists and will be kept. Retention takes the same lock before it marks a partition for
/// removal, and then sees the new delivery.
async fn retain_event(transaction: &Transaction<'_>, original: &Original) -> Result<bool, DatabaseError> {
    statement!(DELAY_RETENTION = "SELECT FROM outbox_retention FOR SHARE");
    transaction.run(&DELAY_RETENTION, &[]).await?;
    statement!(
        IS_EVENT_KEPT = "
        SELECT FROM outbox_events AS e WHERE e.event_id = $1 AND e.created_at = $2 AND NOT e.is_erased
           AND NOT EXISTS (SELECT FROM outbox_partitions AS p
                             JOIN outbox_partition_notes AS n ON n.ends_at = p.ends_at
                            WHERE p.starts_at <= $2 AND p.ends_at > $2 AND n.leaving_since IS NOT NULL)"
    );
    Ok(transaction.fetch_optional(&IS_EVENT_KEPT, &[&original.event_id, &original.event_created_at]).await?.is_some())
}

async fn start_check(
    client: &impl Sql,
    original: &Original,
    settings: &ReplaySettings,
) -> Result<Option<OutdatedCheck>, DatabaseError> {
    let Some(mut check) = settings.subject_of.map(OutdatedCheck::new) else { return Ok(None) };
    check.read(client, std::slice::from_ref(original)).await?;
    Ok(Some(check))
}

async fn outdated(
    client: &impl Sql,
    check: Option<OutdatedCheck>,
    original: Original,
) -> Result<Option<Replayed>, DatabaseError> {
    let Some(mut check) = check else { return Ok(None) };
    Ok(check.refusals(client, &[original]).await?.into_values().next())
}
