//! The floor: a `staged_id` below which no staged event exists or can still be committed.
//!
//! Scans start there. Otherwise each would step over every deleted row that an old snapshot, such as a backup's, keeps from
//! VACUUM. A floor belongs to one connection, because ids can repeat after a failover.

use std::time::{Duration, Instant};

use tokio_postgres::Client;

use crate::store::DatabaseError;

/// The floor moves only in steps of at least this many ids.
const STEP_MIN: i64 = 500;
/// How often the table is searched below the floor, for rows that were loaded manually.
const VERIFY_EVERY: Duration = Duration::from_secs(60);

const LAST_ID: &str = "SELECT coalesce(pg_sequence_last_value('outbox_staged_events_staged_id_seq'), 0)";
/// An INSERT takes this lock before it draws an id. A prepared transaction has no pid, and yields NULL.
const WRITERS: &str = "
    SELECT ARRAY(SELECT pid || ' ' || virtualtransaction FROM pg_locks
                  WHERE relation = 'outbox_staged_events'::regclass AND mode = 'RowExclusiveLock'
                    AND database = (SELECT oid FROM pg_database WHERE datname = current_database()))";
const LOWEST_ID: &str = "SELECT least(min(staged_id), $2) FROM outbox_staged_events WHERE staged_id >= $1";

pub(super) struct Floor {
    id: i64,
    candidate: Option<Candidate>,
    verified_at: Instant,
}

/// An id that was drawn, and the transactions that may still commit a lower one.
struct Candidate {
    id: i64,
    writers: Vec<Option<String>>,
}

impl Floor {
    pub(super) fn new() -> Self {
        Self { id: 0, candidate: None, verified_at: Instant::now() }
    }

    pub(super) fn id(&self) -> i64 {
        self.id
    }

    /// The order of the statements matters: the id, then its writers, and the rows only after those have ended.
    pub(super) async fn advance(&mut self, client: &Client) -> Result<(), DatabaseError> {
        let last_id: i64 = client.query_typed_one(LAST_ID, &[]).await?.get(0);
        if last_id < self.candidate.as_ref().map_or(self.id, |candidate| candidate.id) {
            // The sequence was restarted.
            *self = Self::new();
        }
        if self.verified_at.elapsed() > VERIFY_EVERY {
            self.id = client.query_one(LOWEST_ID, &[&0_i64, &self.id]).await?.get(0);
            self.verified_at = Instant::now();
        }
        if last_id - self.id < STEP_MIN {
            return Ok(());
        }
        let writers: Vec<Option<String>> = client.query_typed_one(WRITERS, &[]).await?.get(0);
        if let Some(candidate) = &self.candidate {
            if writers.iter().any(|writer| writer.is_none() || candidate.writers.contains(writer)) {
                return Ok(());
            }
            self.id = client.query_one(LOWEST_ID, &[&self.id, &candidate.id]).await?.get(0);
        }
        self.candidate = Some(Candidate { id: last_id, writers });
        Ok(())
    }
}
