//! Keeps first fetches from filling the disk, which the database may share.
//!
//! Suppose that the disk can spare 60 MiB. A larger repository is downloaded until the 60 MiB are gone, and then
//! discarded. It is from then on assumed to need 120 MiB, so it is not downloaded again until the disk has that much.
//!
//! The size that a forge lists can include LFS files and unreachable objects, which no clone gets. It only decides
//! which fetches run together, and in which order.
//!
//! A wait is a failed poll, and has its retries and its alert.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use surehook_core::files::{Space, size_words};
use surehook_core::model::alerts::problem::Cause;
use surehook_core::model::forges::remote::PollError;
use surehook_store::forges::members;
use surehook_store::forges::remotes::Remote;

use super::mirror::in_directory;
use super::poll::{PollMode, Poller};

const CHECK_EVERY: Duration = Duration::from_millis(50);
/// Fetches run together only if each can exceed its estimate by this much.
const ESTIMATE_ERROR_BYTES: u64 = 32 << 20;
/// A fetch that waits for others occupies one of the server's slots for polls, so it gives up after this time.
const TURN_WAIT_MAX: Duration = Duration::from_secs(30);
/// A stopped download is assumed to need this many times what it had written, which bounds its repetitions.
const GROWTH_FACTOR: u64 = 2;
const SPACE_OF_OTHERS: &str = "disk space that other fetches may need";

/// The sum of this process's [`RoomClaim`]s.
static CLAIMED_BYTES: AtomicU64 = AtomicU64::new(0);
/// Grants the claims in the order of their requests.
static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// The bytes that a running first fetch is expected to write.
pub(super) struct RoomClaim(u64);

impl Drop for RoomClaim {
    fn drop(&mut self) {
        CLAIMED_BYTES.fetch_sub(self.0, Ordering::Relaxed);
    }
}

impl Poller {
    /// Fails if a download has shown that a first fetch does not fit. If it fits only alone, waits for the running ones.
    pub(super) async fn claim_room(&self, remote: &Remote, mode: PollMode) -> Result<RoomClaim, PollError> {
        // The assumed need can be too high, so a person's retry ignores it.
        let is_manual_retry = mode == PollMode::Immediate && remote.failures > 0;
        let assumed = remote.first_fetch.as_ref().and_then(|first| first.needed_bytes).unwrap_or(0);
        let needed = if is_manual_retry { 0 } else { assumed };
        let expected = needed.max(self.listed_bytes_that_fit(remote).await?);
        let claim = expected.saturating_add(ESTIMATE_ERROR_BYTES);

        // Retries come in random order.
        if remote.failures > 0 && !is_manual_retry && self.would_displace_others(remote, expected).await? {
            return Err(waiting(remote, SPACE_OF_OTHERS));
        }

        let wait_for_turn = async {
            let _turn = TURN.lock().await;
            loop {
                let claimed = CLAIMED_BYTES.load(Ordering::Relaxed);
                let spare = spare_bytes(&self.storage.root).await?;
                // A running download that has used all the space is about to be discarded.
                let will_be_freed = spare == 0 && claimed > 0;
                if spare <= needed && !will_be_freed {
                    return Err(too_large(remote, needed));
                }
                if claimed == 0 || claimed.saturating_add(claim) <= spare {
                    CLAIMED_BYTES.fetch_add(claim, Ordering::Relaxed);
                    return Ok(RoomClaim(claim));
                }
                tokio::time::sleep(CHECK_EVERY).await;
            }
        };
        let claimed = tokio::time::timeout(TURN_WAIT_MAX, wait_for_turn).await;
        claimed.unwrap_or_else(|_| Err(waiting(remote, SPACE_OF_OTHERS)))
    }

    /// Runs a download into the directory `clone`. That of a first fetch fails once the disk has nothing to spare.
    pub(super) async fn within_room<T>(
        &self,
        remote: &Remote,
        clone: &Path,
        download: impl Future<Output = Result<T, PollError>>,
    ) -> Result<T, PollError> {
        if remote.first_fetch.is_none() {
            return download.await;
        }

        tokio::select! {
            outcome = download => if spare_bytes(clone).await? > 0 { return outcome },
            exhausted = until_exhausted(clone) => exhausted?,
        }

        let needed = GROWTH_FACTOR * in_directory(clone, |path| Ok(used_bytes(path))).await?;
        let session = self.storage.database.session().await.map_err(PollError::local)?;
        members::raise_needed_bytes(&session, remote.repository.repository_id, needed)
            .await
            .map_err(PollError::local)?;
        Err(too_large(remote, needed))
    }

    /// Whether the repository fits only in place of more active ones.
    async fn would_displace_others(&self, remote: &Remote, needed: u64) -> Result<bool, PollError> {
        let spare = spare_bytes(&self.storage.root).await?;
        if spare <= needed {
            return Ok(false);
        }

        let session = self.storage.database.session().await.map_err(PollError::local)?;
        let ahead = members::bytes_ahead(&session, remote.repository.repository_id, spare).await;
        Ok(spare - needed <= ahead.map_err(PollError::local)?)
    }

    /// 0 if the forge lists no size, or one that does not fit: claiming that would stop all other first fetches.
    async fn listed_bytes_that_fit(&self, remote: &Remote) -> Result<u64, PollError> {
        let identity = self.identity(remote).await.map_err(PollError::local)?;
        let listed = identity.and_then(|identity| identity.size_bytes).map_or(0, i64::unsigned_abs);
        Ok(if listed < spare_bytes(&self.storage.root).await? { listed } else { 0 })
    }
}

async fn until_exhausted(path: &Path) -> Result<(), PollError> {
    while spare_bytes(path).await? > 0 {
        tokio::time::sleep(CHECK_EVERY).await;
    }
    Ok(())
}

async fn spare_bytes(path: &Path) -> Result<u64, PollError> {
    in_directory(path, |path| Space::of(path).map(Space::spare_bytes)).await
}

/// Skips the files that disappear meanwhile. Blocking.
fn used_bytes(directory: &Path) -> u64 {
    const BLOCK_BYTES: u64 = 512;
    let mut total = 0;
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(file) = entry.metadata() else { continue };
        total += file.blocks() * BLOCK_BYTES;
        if file.is_dir() {
            total += used_bytes(&entry.path());
        }
    }
    total
}

fn too_large(remote: &Remote, needed_bytes: u64) -> PollError {
    match needed_bytes {
        0 => waiting(remote, "disk space"),
        bytes => waiting(remote, &format!("{} of disk space for its next attempt", size_words(bytes))),
    }
}

fn waiting(remote: &Remote, awaited: &str) -> PollError {
    let forge = remote.forge.as_deref().unwrap_or("NAME");
    let remedy = format!("free some, or leave the repository out: surehook forge set {forge} --exclude GLOB");
    PollError::unreachable(format!("its first fetch waits for {awaited}; {remedy}")).because(Cause::NoSpace)
}
