//! The floor: a `staged_id` below which no staged event exists or can still be committed.
//!
//! Scans start there. Otherwise each would step over the backlog of every skipped ordering key, and over every deleted row
//! that an old snapshot, such as a backup's, keeps from VACUUM.
//!
//! For example, the last id is 900, and an open transaction has drawn 850, which no scan can see yet. So 900 becomes only
//! a candidate, noted with the transactions that are writing to the table. Once all of those have ended, the floor rises
//! to 850 if that event is still staged, and to 900 if no lower one is.
//!
//! Ids can repeat after a failover, so a floor applies only to the server that it was found on. They can also repeat after
//! a crash, which ends a dedicated connection but can go unnoticed in a pool.

use std::time::{Duration, Instant};

use jiff::Timestamp;
use surehook_runtime::{DatabaseError, RunStatement as _, Session, Statement, statement};

use super::{Batch, Via};

/// The floor moves only in steps of at least this many ids.
const STEP_MIN: i64 = 500;
const ADVANCE_EVERY: Duration = Duration::from_secs(1);
/// How often the table is searched below the floor, for rows that were loaded manually.
const VERIFY_EVERY: Duration = Duration::from_secs(60);

/// Replace it when the dedicated connection that advanced it ends.
pub(crate) struct Floor {
    /// When the server started.
    server: Option<Timestamp>,
    /// The floor of all keys.
    id: i64,
    /// A higher floor, of all keys but these.
    except: Option<(i64, Vec<String>)>,
    candidate: Option<Candidate>,
    /// The highest id in a committed batch. The sequence does not go back below it in a crash.
    durable_id: i64,
    advanced_at: Instant,
    verified_at: Instant,
}

/// An id that was drawn, and the transactions that may still commit a lower one.
struct Candidate {
    id: i64,
    writers: Vec<Option<String>>,
}

impl Floor {
    pub(crate) fn new() -> Self {
        let now = Instant::now();
        Self { server: None, id: 0, except: None, candidate: None, durable_id: 0, advanced_at: now, verified_at: now }
    }

    /// Notes a committed batch. If it ran on another server, the floor starts over.
    pub(crate) fn observe(&mut self, batch: &Batch) {
        if self.server != Some(batch.server) {
            *self = Self { server: Some(batch.server), ..Self::new() };
        }
        self.durable_id = self.durable_id.max(batch.last_id);
    }

    pub(crate) fn is_due(&self) -> bool {
        self.advanced_at.elapsed() >= ADVANCE_EVERY
    }

    /// The order of the statements matters: the id, its reservation, its writers, and the rows only after those
    /// have ended. `skipped` is sorted.
    pub(crate) async fn advance(&mut self, via: Via<'_>, skipped: Vec<String>) -> Result<(), DatabaseError> {
        self.advanced_at = Instant::now();

        statement!(READ_LAST_ID = "SELECT coalesce(pg_sequence_last_value('outbox_staged_events_staged_id_seq'), 0)");
        let last_id: i64 = via.fetch_one(&READ_LAST_ID, &[]).await?.get(0);
        let known_id = self.candidate.as_ref().map_or(self.id, |candidate| candidate.id);
        if last_id < known_id.max(self.durable_id) {
            // The sequence was restarted.
            *self = Self::new();
        }

        if self.verified_at.elapsed() > VERIFY_EVERY {
            self.verify(via).await?;
        }

        let next_id = if matches!(via, Via::Dedicated(_)) { last_id } else { self.durable_id };
        if next_id - self.id < STEP_MIN {
            return Ok(());
        }

        // From then on, `outbox_check_staged_id` gives new events a higher id, even if the sequence is reset.
        statement!(
            RESERVE_IDS =
                "WITH raised AS (UPDATE outbox_identity SET staged_floor = $1 WHERE staged_floor < $1) SELECT true"
        );
        via.fetch_one(&RESERVE_IDS, &[&next_id]).await?;

        // An INSERT takes this lock before it draws an id. A prepared transaction has no pid, and yields NULL.
        statement!(
            LIST_WRITERS = "
            SELECT ARRAY(SELECT pid || ' ' || virtualtransaction FROM pg_locks
                          WHERE relation = 'outbox_staged_events'::regclass AND mode = 'RowExclusiveLock'
                            AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))"
        );
        let writers: Vec<Option<String>> = via.fetch_one(&LIST_WRITERS, &[]).await?.get(0);

        if let Some(candidate) = &self.candidate {
            let may_still_commit = writers.iter().any(|writer| writer.is_none() || candidate.writers.contains(writer));
            if may_still_commit {
                return Ok(());
            }
            self.id = lowest_id(via, self.id, candidate.id, &[]).await?;
            self.except = if skipped.is_empty() {
                None
            } else {
                let id = lowest_id(via, self.id(&skipped), candidate.id, &skipped).await?;
                Some((id, skipped))
            };
        }
        self.candidate = Some(Candidate { id: next_id, writers });
        Ok(())
    }

    /// Lowers both floors to any row that was loaded below them.
    async fn verify(&mut self, via: Via<'_>) -> Result<(), DatabaseError> {
        self.id = lowest_id(via, 0, self.id, &[]).await?;
        if let Some((id, keys)) = &mut self.except {
            *id = lowest_id(via, self.id, *id, keys).await?;
        }
        self.verified_at = Instant::now();
        Ok(())
    }

    /// The floor for a scan that skips these sorted keys.
    pub(super) fn id(&self, skipped: &[String]) -> i64 {
        match &self.except {
            Some((id, keys)) if keys.iter().all(|key| skipped.binary_search(key).is_ok()) => self.id.max(*id),
            _ => self.id,
        }
    }

    /// A condition that is true while an event is staged.
    pub(crate) fn has_events_condition(&self) -> Statement {
        statement! {
            fn has_events_from(id: i64)
                = "SELECT EXISTS (SELECT FROM outbox_staged_events WHERE staged_id >= {id})", id;
            shapes = [has_events_from(0)];
        }
        has_events_from(self.id)
    }

    /// Whether an event is staged. The result has no columns, whose description a pooler would relay for every call.
    pub(crate) async fn has_events(&self, session: &Session) -> Result<bool, DatabaseError> {
        statement!(
            FIND_STAGED_EVENT = "
            SELECT FROM outbox_staged_events
             WHERE staged_id >= CASE WHEN pg_postmaster_start_time() = $2 THEN $1::bigint ELSE 0 END
             ORDER BY staged_id LIMIT 1"
        );
        Ok(session.fetch_optional(&FIND_STAGED_EVENT, &[&self.id, &self.server]).await?.is_some())
    }

    pub(super) fn server(&self) -> Option<Timestamp> {
        self.server
    }
}

/// The lowest id in this range that a key other than `skipped` has, or else `until_id`.
async fn lowest_id(via: Via<'_>, from_id: i64, until_id: i64, skipped: &[String]) -> Result<i64, DatabaseError> {
    statement!(
        FIND_LOWEST_ID = "
        SELECT least($2::bigint, (SELECT staged_id FROM outbox_staged_events
                                   WHERE staged_id >= $1::bigint AND staged_id < $2::bigint
                                     AND ordering_key NOT IN (SELECT unnest($3::text[])) ORDER BY staged_id LIMIT 1))"
    );
    Ok(via.fetch_one(&FIND_LOWEST_ID, &[&from_id, &until_id, &skipped]).await?.get(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::publishing::staged::BatchOutcome;

    #[test]
    fn a_floor_applies_only_to_its_server_and_while_its_keys_are_skipped() {
        let keys = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
        let server = Some(Timestamp::UNIX_EPOCH);
        let mut floor = Floor { server, id: 10, except: Some((900, keys(&["a", "c"]))), ..Floor::new() };
        assert_eq!(floor.id(&keys(&["a", "b", "c"])), 900);
        assert_eq!(floor.id(&keys(&["a", "b"])), 10);
        let mut batch = Batch::empty(BatchOutcome::Done);
        floor.observe(&batch);
        assert_eq!(floor.id(&[]), 10);
        batch.server = Timestamp::MAX;
        floor.observe(&batch);
        assert_eq!(floor.id(&keys(&["a", "c"])), 0);
    }
}
