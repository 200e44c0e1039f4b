//! The steps of a retention run that store and delete summaries.
//!
//! History that is removed without its summary makes all older events outdated for good. So a summary that fails keeps
//! the expired weeks, and later runs try it again. Only a lasting failure frees the space without it.

use std::time::Duration;

use surehook_runtime::error::error_chain;
use surehook_runtime::{DatabaseError, Session};
use tokio_postgres::error::SqlState;

use super::{BETWEEN_TRIES, Proceed, Run, pause};
use crate::store::retention;
use crate::store::retention::rows::Page;
use crate::store::retention::summaries::{self, Summarizer};

/// The rows per statement. After a failure, the next size is tried, which may fit into a `statement_timeout`.
const PAGE_SIZES: [i64; 3] = [1_000, 100, 10];
/// How long a failure keeps the expired weeks. It ends before retention is late enough for an alert.
const FAILURE_WAIT: Duration = Duration::from_secs(24 * 3_600);
/// The same on a full disk, where only their removal may end the failure.
const FULL_DISK_WAIT: Duration = Duration::from_secs(10 * 60);

impl<Progress: Fn() + Sync> Run<'_, Progress> {
    /// Stores the summaries. The expired rows may then be removed, unless it has set `summarizer_error`.
    pub(super) async fn summarize(
        &mut self,
        session: &mut Session,
        mut summarizer: Summarizer,
    ) -> Result<Proceed, DatabaseError> {
        let mut size_index = 0;
        let mut failures_in_a_row = 0;
        while !summarizer.is_done() {
            if self.checkpoint(session).await? == Proceed::No {
                return Ok(Proceed::No);
            }
            let Err(error) = summarizer.step(session, PAGE_SIZES[size_index]).await else {
                failures_in_a_row = 0;
                continue;
            };

            // A pooler's or a transaction's time limit closes the connection.
            if retention::hold(session, self.id).await.is_err() {
                *session = self.database.session().await?;
            }

            size_index = (size_index + 1).min(PAGE_SIZES.len() - 1);
            failures_in_a_row += 1;
            if failures_in_a_row == PAGE_SIZES.len() {
                self.postpone_or_give_up(session, &summarizer, error).await?;
                break;
            }
            pause(BETWEEN_TRIES, self.stop, self.progress).await;
        }
        Ok(Proceed::Yes)
    }

    async fn postpone_or_give_up(
        &mut self,
        session: &Session,
        summarizer: &Summarizer,
        error: DatabaseError,
    ) -> Result<(), DatabaseError> {
        let wait = if error.code() == Some(&SqlState::DISK_FULL) { FULL_DISK_WAIT } else { FAILURE_WAIT };
        if !summarizer.may_give_up(session, wait).await? {
            self.summarizer_error = Some(error);
            return Ok(());
        }

        summarizer.give_up(session).await?;
        tracing::warn!(
            error = error_chain(&error),
            "removing expired history without a summary; replaying an older push now needs --force"
        );
        Ok(())
    }

    /// Deletes the summaries that no kept row needs any more.
    pub(super) async fn forget_summaries(&mut self, session: &Session) -> Result<Proceed, DatabaseError> {
        while let Page::Full(_) = summaries::forget_subjects(session).await? {
            if self.checkpoint(session).await? == Proceed::No {
                return Ok(Proceed::No);
            }
        }
        summaries::forget_successes(session).await?;
        Ok(Proceed::Yes)
    }
}
