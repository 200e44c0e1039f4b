//! Restores the hooks of watched repositories, and an id that was lost when a config file was replaced.

use std::path::Path;

use surehook_git::command::{Git, GitSettings};
use surehook_git::hooks;
use surehook_git::imported::ImportedRepository;
use surehook_git::owner::Owner;
use surehook_store::repositories::watches::Member;

use super::adopt::AdoptError;
use super::{Discovery, Pass, THOROUGH_EVERY, directory, scope};

impl Discovery<'_> {
    /// Failures are not returned, because `doctor` reports whatever remains broken.
    pub(super) async fn repair(&self, members: &[Member]) {
        let mut damaged = members.to_vec();
        let pass = self.pass;
        let check = move || {
            damaged.retain(|member| {
                (member.is_unavailable || hooks::needs_repair(&member.path))
                    && (pass != Pass::Thorough || !may_be_deleting(&member.path))
            });
            damaged
        };
        for member in surehook_core::blocking::run(check).await.unwrap_or_default() {
            if let Err(error) = self.repair_one(&member).await {
                tracing::warn!(path = %member.path.display(), %error, "cannot repair a watched repository");
            }
        }
    }

    async fn repair_one(&self, member: &Member) -> Result<(), AdoptError> {
        if member.is_unavailable {
            let found = ImportedRepository::inspect(&Git::new(GitSettings::default()), &member.path).await?;
            // Without birth times, this could be a new repository that reuses the inode.
            if found.id.is_none() && member.path.metadata()?.created().is_ok() {
                found.adopt_watched(member.repository_id, self.watch.storage_id, scope(self.watch)).await?;
            }
        }
        let path = member.path.clone();
        Ok(surehook_core::blocking::run(move || Owner::of(&path)?.act(|| hooks::install_recording(&path))).await??)
    }
}

/// Creating a file in a repository that is being deleted would make the deletion fail.
fn may_be_deleting(git_dir: &Path) -> bool {
    !hooks::records::directory(git_dir).is_dir() && directory::changed_within(git_dir, THOROUGH_EVERY)
}
