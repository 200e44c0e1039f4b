//! Decides which repositories of its organization a connection follows. Pure.

use surehook_core::model::filter::Pattern;
use surehook_core::model::forge::{ForgeSettings, is_advisory_fork, name_in};
use surehook_forge::Profile;

use crate::AppError;

/// Which repositories a connection is to follow.
pub(crate) struct Coverage {
    org: String,
    excludes: Vec<Pattern>,
    /// They hold unpublished fixes, and GitHub keeps them from CI too.
    skips_advisory_forks: bool,
}

impl Coverage {
    /// Fails if a stored exclusion is invalid. A listing would then follow the repositories that it should leave out.
    pub(super) fn check(settings: &ForgeSettings) -> Result<(), AppError> {
        for glob in &settings.excludes {
            if let Err(reason) = Pattern::path(&glob.to_ascii_lowercase()) {
                return Err(AppError::invalid(format!("The exclusion {glob:?} is invalid: {reason}."))
                    .hint("Set the connection's exclusions again."));
            }
        }
        Ok(())
    }

    /// Ignores the exclusions that [`Self::check`] rejects.
    pub(crate) fn of(settings: &ForgeSettings) -> Self {
        let excludes = settings.excludes.iter().filter_map(|glob| Pattern::path(&glob.to_ascii_lowercase()).ok());
        Self {
            org: settings.org.to_ascii_lowercase(),
            excludes: excludes.collect(),
            skips_advisory_forks: Profile::of(settings.kind).has_advisory_forks,
        }
    }

    /// Whether a repository belongs to the organization and is not excluded. Case is ignored, as forges do.
    pub(crate) fn includes(&self, full_name: &str) -> bool {
        let full_name = full_name.to_ascii_lowercase();
        let name = name_in(&full_name, &self.org).filter(|name| !(self.skips_advisory_forks && is_advisory_fork(name)));
        let is_excluded = |name: &str, glob: &Pattern| {
            // `acme*` would otherwise match every full name in the organization acme.
            glob.covers(name) || (glob.covers(&full_name) && !glob.covers(&self.org))
        };
        name.is_some_and(|name| !self.excludes.iter().any(|glob| is_excluded(name, glob)))
    }
}
