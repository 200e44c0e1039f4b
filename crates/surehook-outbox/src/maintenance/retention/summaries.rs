//! The steps of a retention run that store and delete summaries. A summary that fails never keeps space from being freed.

use super::{BETWEEN_TRIES, Proceed, Run, pause};
use crate::error::error_chain;
use crate::store::retention::rows::Page;
use crate::store::retention::summaries::{self, Summarizer};
use crate::store::{DatabaseError, Session, retention};

/// The rows per statement. After a failure, the next size is tried, which may fit into a `statement_timeout`.
const PAGE_SIZES: [i64; 3] = [1_000, 100, 10];

impl<Progress: Fn() + Sync> Run<'_, Progress> {
    /// Stores the summaries, or else records that they are missing. Either allows the removal of the expired rows.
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
                summarizer.give_up(session).await?;
                tracing::warn!(
                    error = error_chain(&error),
                    "removing expired history without a summary; replaying an older push now needs --force"
                );
                break;
            }
            pause(BETWEEN_TRIES, self.stop, self.progress).await;
        }
        Ok(Proceed::Yes)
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
