//! Decides which repositories of its organization a connection follows. Pure.

use surehook_core::model::endpoints::filter::Pattern;
use surehook_core::model::forges::{ForgeSettings, is_advisory_fork, name_in};
use surehook_forge::Profile;

use crate::AppError;

/// Which repositories a connection is to follow.
pub(crate) struct Coverage {
    org: String,
    /// `None` selects all.
    includes: Option<Vec<Pattern>>,
    excludes: Vec<Pattern>,
    /// They hold unpublished fixes, and GitHub keeps them from CI too.
    skips_advisory_forks: bool,
}

impl Coverage {
    /// Fails if a stored glob is invalid. A listing would then follow the wrong repositories.
    pub(super) fn check(settings: &ForgeSettings) -> Result<(), AppError> {
        for (noun, globs) in [("inclusion", &settings.includes), ("exclusion", &settings.excludes)] {
            for glob in globs {
                if let Err(reason) = Pattern::path(&glob.to_ascii_lowercase()) {
                    return Err(AppError::invalid(format!("The {noun} {glob:?} is invalid: {reason}."))
                        .hint(format!("Set the connection's {noun}s again.")));
                }
            }
        }
        Ok(())
    }

    /// Ignores the globs that [`Self::check`] rejects.
    pub(crate) fn of(settings: &ForgeSettings) -> Self {
        let parse = |globs: &[String]| {
            Vec::from_iter(globs.iter().filter_map(|glob| Pattern::path(&glob.to_ascii_lowercase()).ok()))
        };
        Self {
            org: settings.org.to_ascii_lowercase(),
            includes: (!settings.includes.is_empty()).then(|| parse(&settings.includes)),
            excludes: parse(&settings.excludes),
            skips_advisory_forks: Profile::of(settings.kind).has_advisory_forks,
        }
    }

    /// Whether a repository belongs to the organization, is selected and is not excluded. Case is ignored, as forges do.
    pub(crate) fn includes(&self, full_name: &str) -> bool {
        let full_name = full_name.to_ascii_lowercase();
        let name = name_in(&full_name, &self.org).filter(|name| !(self.skips_advisory_forks && is_advisory_fork(name)));
        let Some(name) = name else { return false };
        let matches = |glob: &Pattern| {
            // `acme*` would otherwise match every full name in the organization acme.
            glob.covers(name) || (glob.covers(&full_name) && !glob.covers(&self.org))
        };
        self.includes.as_ref().is_none_or(|globs| globs.iter().any(matches)) && !self.excludes.iter().any(matches)
    }
}
