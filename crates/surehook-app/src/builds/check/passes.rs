//! Takes a check through all default branches and then all pull requests, at a pace that the forge accepts.

use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::future::try_join_all;
use surehook_core::model::alerts::problem::Cause;
use surehook_runtime::{DatabaseError, admission};
use surehook_store::forges::budgets;
use tokio::sync::Semaphore;

use super::sampler::{self, Gap, RepositoryReading};
use super::selection::Selection;
use super::{CheckExtent, CheckProgress, CheckRun};
use crate::builds::sql::samples::SampledRepository;

/// For one check. At 0.3 s for a request, each route stays below the 900 requests a minute that GitHub allows.
const READERS_MAX: usize = 6;
/// After this many repositories in a row have failed, the forge is assumed to be unavailable.
const FAILURES_MAX: usize = 8;

/// Limits the repositories that all checks of this process read at once.
static ALL_READERS: Semaphore = Semaphore::const_new(8);

struct Passes<'a> {
    run: &'a CheckRun<'a>,
    readers: Semaphore,
    failures_in_a_row: AtomicUsize,
}

/// Returns one reading for each repository, unless the check has ended before its turn.
pub(super) async fn read_all(
    run: &CheckRun<'_>,
    selection: &Selection,
    on_progress: &(dyn Fn(CheckProgress) + Sync),
) -> Result<Vec<RepositoryReading>, DatabaseError> {
    let passes = Passes { run, readers: Semaphore::new(READERS_MAX), failures_in_a_row: AtomicUsize::new(0) };
    let mut readings = Vec::new();
    for repositories in [&selection.active, &selection.possibly_dormant] {
        readings.extend(passes.read_group(repositories, on_progress).await?);
    }
    Ok(readings)
}

impl Passes<'_> {
    async fn read_group(
        &self,
        repositories: &[SampledRepository],
        on_progress: &(dyn Fn(CheckProgress) + Sync),
    ) -> Result<Vec<RepositoryReading>, DatabaseError> {
        let total = repositories.len();
        let mut readings = Vec::from_iter(repositories.iter().map(|_| None));
        for subject in ["default branches", "pull requests"] {
            let counter = &AtomicUsize::new(0);
            on_progress(CheckProgress { subject, done: 0, total });

            let mut reads = Vec::new();
            for (repository, reading) in repositories.iter().zip(&mut readings) {
                reads.push(async move {
                    self.advance(repository, reading).await?;
                    on_progress(CheckProgress { subject, done: counter.fetch_add(1, Ordering::Relaxed) + 1, total });
                    Ok::<_, DatabaseError>(())
                });
            }
            try_join_all(reads).await?;
        }
        Ok(readings.into_iter().flatten().collect())
    }

    /// Reads the next part of a repository, unless the check ends first.
    async fn advance(
        &self,
        repository: &SampledRepository,
        reading: &mut Option<RepositoryReading>,
    ) -> Result<(), DatabaseError> {
        if reading.as_ref().is_some_and(|reading| reading.is_final) {
            return Ok(());
        }
        let Ok(_permit) = self.readers.acquire().await else { return Ok(()) };
        let Some(remaining) = self.run.remaining_time() else { return Ok(()) };
        let read = admission::transient(self.read(repository, reading.as_ref()));
        if let Ok(next) = tokio::time::timeout(remaining, read).await {
            let next = next?;
            self.end_after_failures(next.gap.as_ref());
            *reading = Some(next);
        }
        Ok(())
    }

    /// A complete check first waits for the request budget.
    async fn read(
        &self,
        repository: &SampledRepository,
        earlier: Option<&RepositoryReading>,
    ) -> Result<RepositoryReading, DatabaseError> {
        if let Some(connection_id) = repository.connection_id.filter(|_| self.run.extent != CheckExtent::Brief) {
            let account = budgets::find(&self.run.database.session().await?, connection_id).await?;
            tokio::time::sleep(account.map(|account| account.backlog.build_check_wait()).unwrap_or_default()).await;
        }

        let _permit = ALL_READERS.acquire().await;
        Box::pin(sampler::read(self.run, repository, earlier)).await
    }

    /// A rejected token ends the check at once, because a forge may ban an address whose logins keep failing.
    fn end_after_failures(&self, gap: Option<&Gap>) {
        let Some(Gap::Failed(error)) = gap else {
            self.failures_in_a_row.store(0, Ordering::Relaxed);
            return;
        };
        let failures = self.failures_in_a_row.fetch_add(1, Ordering::Relaxed) + 1;
        if failures >= FAILURES_MAX || error.cause() == Cause::CredentialsRejected {
            self.readers.close();
        }
    }
}
