//! Per-ref locks that keep other pushes away from a ref while it is being deleted.
//!
//! Git removes the reflog together with the ref, so an update between the last capture and the deletion would leave no
//! trace. A push therefore locks the refs it deletes exclusively, and the refs it updates shared.
//!
//! Each ref maps to one byte of an empty file. The locks belong to the open file description, which git inherits: they
//! apply across processes, outlive a killed server for as long as its git runs, and need no cleanup.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

use gix::ObjectId;
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, fcntl};
use nix::libc::{self, c_int, c_short, off_t};
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;
use uuid::Uuid;

use crate::owner::hand_over;

/// Name of the lock file in the storage root. No repository name begins with a dot.
pub const FILE: &str = ".refs.lock";

/// The kernel keeps locks in a list, so a push of more refs takes one lock on the whole repository instead.
const LOCKS_MAX: usize = 256;
/// Width of each half of an offset: repository, then ref. A hash collision only makes a push wait.
const HASH_BITS: u32 = off_t::BITS / 2 - 1;
const RETRY_EVERY: Duration = Duration::from_millis(5);

/// The locks of one push. Dropping it releases them, even if a process started by a hook still has the descriptor.
#[derive(Debug)]
pub struct RefLock(File);

#[derive(Clone, Copy)]
struct Region {
    mode: c_int,
    start: off_t,
    length: off_t,
}

impl RefLock {
    /// Opens the lock file without locking anything: git starts before the refs of a push are known.
    pub fn open(path: &Path) -> io::Result<Self> {
        // A hung disk must not stop the runtime's other tasks.
        surehook_core::blocking::in_place(|| {
            let file = File::options().create(true).truncate(false).read(true).write(true).open(path)?;
            hand_over(path)?;
            Ok(Self(file))
        })
    }

    /// A descriptor for git to inherit.
    pub fn share(&self) -> io::Result<OwnedFd> {
        self.0.try_clone().map(OwnedFd::from)
    }

    /// Locks all refs of a push or none, so that pushes cannot deadlock. Fails with `TimedOut` after `wait_max`.
    pub async fn acquire(
        &self,
        repository_id: Uuid,
        updates: &HashMap<Vec<u8>, ObjectId>,
        wait_max: Duration,
    ) -> io::Result<()> {
        let regions = regions(repository_id, updates);
        let deadline = Instant::now() + wait_max;
        while let Err(error) = regions.iter().try_for_each(|region| self.set(*region)) {
            self.release();
            match error {
                Errno::EAGAIN | Errno::EACCES if Instant::now() < deadline => tokio::time::sleep(RETRY_EVERY).await,
                Errno::EAGAIN | Errno::EACCES => return Err(io::ErrorKind::TimedOut.into()),
                other => return Err(other.into()),
            }
        }
        Ok(())
    }

    fn release(&self) {
        // If this fails, closing the last descriptor releases them.
        let _ = self.set(Region { mode: libc::F_UNLCK, start: 0, length: 0 });
    }

    fn set(&self, region: Region) -> nix::Result<()> {
        let lock = libc::flock {
            l_type: region.mode as c_short,
            l_whence: libc::SEEK_SET as c_short,
            l_start: region.start,
            l_len: region.length,
            l_pid: 0,
        };
        fcntl(&self.0, FcntlArg::F_OFD_SETLK(&lock)).map(drop)
    }
}

impl Drop for RefLock {
    fn drop(&mut self) {
        self.release();
    }
}

fn regions(repository_id: Uuid, updates: &HashMap<Vec<u8>, ObjectId>) -> Vec<Region> {
    let base = hash(repository_id.as_bytes()) << HASH_BITS;
    let (deleted, updated): (Vec<_>, Vec<_>) = updates.iter().partition(|(_, id)| id.is_null());
    let mut regions = Vec::new();
    // Where two regions of one owner overlap the later lock replaces the earlier, so the exclusive ones come last.
    for (mode, refs) in [(libc::F_RDLCK, updated), (libc::F_WRLCK, deleted)] {
        if refs.len() > LOCKS_MAX {
            regions.push(Region { mode, start: base, length: 1 << HASH_BITS });
        } else {
            regions.extend(refs.iter().map(|(name, _)| Region { mode, start: base + hash(name), length: 1 }));
        }
    }
    regions
}

fn hash(bytes: &[u8]) -> off_t {
    Sha256::digest(bytes).iter().fold(0, |hash, byte| (hash << 8 | off_t::from(*byte)) % (1 << HASH_BITS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_deletion_conflicts_with_other_pushes_to_its_ref() {
        let directory = tempfile::tempdir().unwrap();
        let take = async |repository: u128, refs: std::ops::Range<usize>, value: u8| {
            let id = ObjectId::from_bytes_or_panic(&[value; 20]);
            let updates = refs.map(|number| (format!("refs/heads/{number}").into_bytes(), id)).collect();
            let lock = RefLock::open(&directory.path().join(FILE)).unwrap();
            lock.acquire(Uuid::from_u128(repository), &updates, Duration::ZERO).await.ok().map(|()| lock)
        };
        let update = 1;
        let delete = 0;
        let updating = take(1, 0..1, update).await.unwrap();
        assert!(take(1, 0..1000, update).await.is_some());
        assert!(take(1, 0..1, delete).await.is_none());
        assert!(take(1, 0..1000, delete).await.is_none());
        assert!(take(1, 1..2, delete).await.is_some());
        assert!(take(2, 0..1000, delete).await.is_some());
        let _inherited = updating.share().unwrap();
        drop(updating);
        let _deleting = take(1, 0..1, delete).await.unwrap();
        assert!(take(1, 0..1, update).await.is_none());
        assert!(take(1, 0..1000, update).await.is_none());
    }
}
