//! Lanes: the ordered queues of deliveries, one for each endpoint and ordering key.
//!
//! 1. `claim` leases due lanes to one worker each, and reads their deliveries. `claim_statements` assembles its SQL, and
//!    `body_keys` finds a body that did not come with the claim.
//! 2. The worker sends the deliveries, and holds no lock meanwhile.
//! 3. `record` stores the attempts and advances each lane, if the worker still owns it.
//!
//! `workers` has the heartbeats, and releases the lanes of a worker that has died. `repeats` knows whether a delivery may
//! then have arrived before.
//!
//! The others serve special cases: `failing_lanes` a head that keeps failing, `contention` a lane that a producer has
//! locked, `shared_lanes` duplicate ids, and `unsent` deliveries that are no longer needed.
//! `concurrency` and `worker_records` show the workers' state to operators, and `rehearsal` takes a delivery through
//! these steps in a transaction that is rolled back.
//!
//! A long transaction, such as a dump, keeps every old version of a lane's row, and a lookup by key would visit them
//! all. So the keys are in `outbox_lane_keys`, which is never updated, and `outbox_lanes` has no primary key. A lane is
//! found by `(lane_id, turn)` from the highest `turn`, which about thirty versions share, and is updated by its `ctid`.
//!
//! A delivery stores its event's `ctid` in `event_place`, which saves a claim the lookup by id. That is only a hint: a
//! restore moves the event, and the worker then reads it by id. Code that creates deliveries must set the column.

use surehook_runtime::{DatabaseError, RunStatement as _, Sql, statement};

pub(crate) mod body_keys;
pub mod claim;
pub(super) mod claim_statements;
pub mod concurrency;
pub mod contention;
pub(crate) mod failing_lanes;
pub mod record;
pub mod rehearsal;
pub mod repeats;
pub mod shared_lanes;
pub mod unsent;
pub mod worker_records;
pub mod workers;

statement!(
    /// A lane has pending deliveries, whether or not they are due.
    pub(crate) HAS_PENDING_LANES = "SELECT EXISTS (SELECT FROM outbox_lanes WHERE ready_at IS NOT NULL)"
);

/// Whether a dead letter blocks a row of `outbox_lanes`. It is then the lane's first delivery, but not pending.
pub const IS_BLOCKED: &str = "(ready_at = 'infinity' AND parked_for IS NULL)";

/// Counts the deliveries that have not ended, and the published events that await fan-out.
pub(crate) async fn count_pending(client: &impl Sql) -> Result<i64, DatabaseError> {
    statement!(
        COUNT_PENDING = "
        SELECT coalesce(sum(last_seq - done_seq - {IS_BLOCKED}::integer), 0)::bigint
               + (SELECT count(*) FROM outbox_staged_events)
          FROM outbox_lanes WHERE ready_at IS NOT NULL",
        IS_BLOCKED
    );
    client.fetch_value(&COUNT_PENDING, &[]).await
}
