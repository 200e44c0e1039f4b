//! Reads and writes the files that detect a restored database, with the rights of the repository's owner.

use std::io;
use std::path::Path;

use super::capturer::CaptureError;
use super::directory;
use super::reservation::Reservation;
use super::run::{Run, interrupted};
use crate::git::owner::Owner;
use crate::store::repositories::Origin;

impl Run<'_> {
    pub(super) async fn read_reservation(&self) -> Result<Option<Reservation>, CaptureError> {
        self.read_as_owner(|git_dir| Ok(Reservation::read(git_dir))).await
    }

    /// An I/O error is only logged: a full disk must not hold back events, and only a restore would go undetected.
    pub(super) async fn write_mark(
        &self,
        write: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) -> Result<(), CaptureError> {
        let (git_dir, origin, id) = (self.git_dir.clone(), self.repository.origin, self.repository.repository_id);
        let written = crate::blocking::run(move || match origin {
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
