//! Tracks the transactions that were open when a job started, whose writes become visible only when they end.

use surehook_runtime::{DatabaseError, RunStatement as _, Transaction, statement};

use super::Job;

/// The state of those transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OlderTransactions {
    /// The boundary was just recorded. Check again in the next step.
    Unknown,
    /// Some have not ended.
    Open,
    /// All have ended. The next statement sees what they have written.
    Ended,
}

/// Checks them within a step of the job.
pub(super) async fn check(transaction: &Transaction<'_>, job: &Job) -> Result<OlderTransactions, DatabaseError> {
    // After a restore into another cluster, transaction ids can be lower than the stored boundary, which is then
    // invalid.
    statement!(
        CHECK_BOUNDARY = "
        SELECT transactions_before IS NULL OR transactions_before > pg_current_xact_id()::text::bigint AS unknown,
               coalesce(pg_snapshot_xmin(pg_current_snapshot())::text::bigint >= transactions_before, false) AS ended
          FROM outbox_jobs WHERE job_id = $1"
    );
    let row = transaction.fetch_one(&CHECK_BOUNDARY, &[&job.job_id]).await?;
    if row.try_get("unknown")? {
        // Uses this step's own transaction id, because the job was visible before any higher id was assigned. The
        // snapshot's xmax would miss open transactions whose ids exceed that of every completed one.
        statement!(
            RECORD_BOUNDARY =
                "UPDATE outbox_jobs SET transactions_before = pg_current_xact_id()::text::bigint WHERE job_id = $1"
        );
        transaction.run(&RECORD_BOUNDARY, &[&job.job_id]).await?;
        return Ok(OlderTransactions::Unknown);
    }
    Ok(if row.try_get("ended")? { OlderTransactions::Ended } else { OlderTransactions::Open })
}
