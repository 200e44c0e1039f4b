//! Advances the sequences that are behind their tables, as after a move by logical replication.
//!
//! Each table's trigger `check_sequence` does so before an insert, but a serializable transaction skips most of that check.
//!
//! A repeated lane id would send events to the wrong endpoint, and a low `staged_id` would reorder them. A check at
//! startup would come too late, because applications publish while surehook is stopped.

use surehook_runtime::{DatabaseError, RunStatement as _, Session, statement};

/// Skips the sequences that this role may not change. May be repeated, also concurrently.
pub(crate) async fn advance_lagging(session: &Session) -> Result<(), DatabaseError> {
    // The arguments of each trigger name the sequence and the column.
    statement!(
        ADVANCE_LAGGING = r"
        SELECT CASE WHEN has_sequence_privilege(arguments[1], 'UPDATE')
                         AND has_sequence_privilege(arguments[1], 'USAGE')
                         AND has_table_privilege(t.tgrelid, 'SELECT')
                    THEN outbox_advance_sequence(arguments[1]::regclass, t.tgrelid, arguments[2]) END
          FROM pg_trigger AS t, string_to_array(encode(t.tgargs, 'escape'), '\000') AS arguments
         WHERE t.tgfoid IN ('outbox_check_sequence'::regproc, 'outbox_check_staged_id'::regproc)"
    );
    session.run(&ADVANCE_LAGGING, &[]).await.map(drop)
}
