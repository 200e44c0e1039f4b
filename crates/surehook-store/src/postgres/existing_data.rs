//! Refuses to create an empty database beside files that belong to another one.
//!
//! The other database may have been moved during an upgrade, or be on an external server. An empty one would appear
//! healthy while it has none of the repositories, endpoints and pending deliveries.
//!
//! The files are created after their database. Checking for them first is therefore safe during a concurrent first start.

use std::io;
use std::path::{Path, PathBuf};

use super::{EmbeddedError, Role};

/// A directory whose contents a database describes.
pub(super) struct ExistingData(PathBuf);

impl ExistingData {
    /// The data that forbids creating the database of `role`. The receiver's does not, because a restore omits its
    /// database.
    pub(super) fn of_database(data: &Path, role: Role) -> Option<Self> {
        Self::repositories(data).filter(|_| role == Role::Surehook)
    }

    fn repositories(data: &Path) -> Option<Self> {
        Self::find(data.join("repositories"), "storage-id")
    }

    fn find(directory: PathBuf, id_file: &str) -> Option<Self> {
        directory.join(id_file).exists().then_some(Self(directory))
    }

    pub(super) fn into_error(self) -> EmbeddedError {
        let advice = format!(
            "if it is on an external server, pass --database-url; if the cluster was moved, as during an upgrade, move it \
             back to {}; to restore a backup or start empty, move {} away first",
            self.0.with_file_name("postgres").display(),
            self.0.display()
        );
        EmbeddedError::file("find the database that belongs to", self.0)(io::Error::new(
            io::ErrorKind::NotFound,
            advice,
        ))
    }
}

/// Fails if the cluster is missing and must not be created.
pub(super) fn check_cluster(data: &Path, role: Role) -> Result<(), EmbeddedError> {
    let existing = match role {
        Role::Surehook => ExistingData::repositories(data),
        // Without a log, no cluster has run here. A receiver may create one beside a server with an external database.
        Role::Receive if !data.join("postgres.log").exists() => None,
        Role::Receive => {
            ExistingData::repositories(data).or_else(|| ExistingData::find(data.join("receive"), "receiver-id"))
        }
    };
    match existing {
        Some(existing) if !data.join("postgres").exists() => Err(existing.into_error()),
        _ => Ok(()),
    }
}
