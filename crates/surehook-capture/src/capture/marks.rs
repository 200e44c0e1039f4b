//! Reads and writes the files that detect a restored database or a stale copy, with the rights of the repository's owner.

use std::io;
use std::path::Path;

use surehook_git::owner::Owner;
use surehook_outbox::store::operate::events::find_event;
use surehook_store::repositories::Origin;
use surehook_store::repositories::sequence::LockedRepository;

use super::backlog::Backlog;
use super::capturer::CaptureError;
use super::directory;
use super::read::PushRecords;
use super::reservation::Reservation;
use super::run::{Confirmed, Run, interrupted};
use super::transitions::{Evidence, RefTransition};

const STALE_COPY: &str = "its directory is a stale copy that lacks recorded pushes, so its refs would be reported as force pushes or deletions";

impl Run<'_> {
    /// Holds the repository if its directory missed captured updates, and the backlog may undo them.
    pub(super) async fn rule_out_stale_copy(
        &self,
        repository: &LockedRepository,
        backlog: &Backlog,
        records: &PushRecords,
    ) -> Result<(), CaptureError> {
        let committed = repository.committed.sequence;
        // A mirror is captured only after a fetch.
        if committed == 0
            || repository.is_mirror
            || self.confirmed == Confirmed::Yes
            || backlog.batch.high_water.is_some_and(|mark| mark.sequence >= committed)
        {
            return Ok(());
        }

        // A mark also lags after a write error, so progress that the disk accounts for is not held.
        let is_progress = |RefTransition { name, transition }: &RefTransition| {
            if !transition.before.is_null() && !transition.after.is_null() {
                return transition.evidence == Evidence::Exact;
            }
            records.pushes.iter().any(|push| push.updates.get(name) == Some(&transition.after))
                || records.hook_records.explains(name, transition.after)
        };

        let is_all_progress = backlog.updates().all(is_progress);
        if is_all_progress || !self.is_behind(committed).await? {
            return Ok(());
        }
        Err(CaptureError::Held(STALE_COPY.into()))
    }

    /// Whether the event with the number `committed` was captured from another directory.
    pub(super) async fn is_behind(&self, committed: i64) -> Result<bool, CaptureError> {
        match self.read_as_owner(|git_dir| Ok(directory::read_high_water(git_dir))).await? {
            Some(mark) if mark.sequence >= committed => return Ok(false),
            // Detaching removes the marks, and its owner may not allow any.
            None if self.repository.origin == Origin::Imported => return Ok(false),
            _ => {}
        }
        // A crash after the commit leaves only the reservation. So does a rollback, after which another server may
        // have assigned the same numbers.
        let reservation = self.read_reservation().await?.filter(|reserved| reserved.last().sequence >= committed);
        let Some(reservation) = reservation else { return Ok(true) };
        if reservation.committed_before() >= committed {
            return Ok(false);
        }
        let Some(event_id) = reservation.last_event() else { return Ok(true) };
        Ok(find_event(&self.capturer.database, event_id).await?.is_none())
    }

    pub(super) async fn read_reservation(&self) -> Result<Option<Reservation>, CaptureError> {
        self.read_as_owner(|git_dir| Ok(Reservation::read(git_dir))).await
    }

    /// An I/O error is only logged: a full disk must not hold back events, and only a restore would go undetected.
    pub(super) async fn write_mark(
        &self,
        write: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) -> Result<(), CaptureError> {
        let git_dir = self.git_dir.clone();
        let origin = self.repository.origin;
        let id = self.repository.repository_id;
        let written = surehook_core::blocking::run(move || match origin {
            // A command run by root must leave marks that the server can read.
            Origin::Hosted => Owner::read(&git_dir, || write(&git_dir))?,
            // Leave no file in a repository that was detached in the meantime.
            Origin::Imported if directory::open(&git_dir, id).is_err() => Ok(()),
            Origin::Imported => Owner::of(&git_dir)?.act(|| write(&git_dir)),
        });
        if let Err(error) = written.await.map_err(interrupted)? {
            tracing::error!(repository = %self.repository.name, %error, "cannot write the high-water mark");
        }
        Ok(())
    }
}
