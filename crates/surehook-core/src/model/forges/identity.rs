//! Decides whether a forge's id still belongs to the repository that a mirror follows. Pure.
//!
//! A forge that was reinstalled, or restored from a backup, gives its ids out again.

use jiff::{SignedDuration, Timestamp};

use super::ForgeRepository;

/// The difference between the forge's clock and ours is known only to this precision.
const CLOCK_ERROR: SignedDuration = SignedDuration::from_secs(5);

/// What is known about the upstream of a mirror, besides its id. Times are by the forge's clock.
#[derive(Clone, Debug)]
pub struct ForgeIdentity {
    pub name: String,
    /// `None` until a listing has recorded it, which 0.3.0 did not.
    pub created_at: Option<Timestamp>,
    /// When the mirror was registered.
    pub mirrored_at: Timestamp,
    pub public_clone_url: Option<String>,
    pub is_private: Option<bool>,
    pub is_archived: Option<bool>,
    pub size_bytes: Option<i64>,
    pub default_branch: Option<String>,
}

impl ForgeIdentity {
    /// Whether a repository that has the same id, with this name and creation time, is another one.
    pub fn is_other(&self, name: Option<&str>, created_at: Option<Timestamp>) -> bool {
        match (self.created_at, created_at) {
            // The API and the webhooks differ in their precision.
            (Some(known), Some(found)) => known.as_second() != found.as_second(),
            // A renamed repository cannot be younger than its mirror.
            (None, Some(found)) => {
                name.is_some_and(|name| !name.eq_ignore_ascii_case(&self.name))
                    && found.duration_since(self.mirrored_at) > CLOCK_ERROR
            }
            (_, None) => false,
        }
    }

    /// Whether a repository that has the same id is certainly this one, and still has its name.
    pub fn is_certain(&self, name: Option<&str>, created_at: Option<Timestamp>) -> bool {
        let has_times = self.created_at.is_some() && created_at.is_some();
        has_times && name == Some(self.name.as_str()) && !self.is_other(name, created_at)
    }

    /// Whether a listing of the same repository has something to record.
    pub fn lacks(&self, listed: &ForgeRepository) -> bool {
        (self.created_at.is_none() && listed.created_at.is_some())
            || self.public_clone_url != listed.public_clone_url
            || self.is_private != Some(listed.is_private)
            || self.is_archived != Some(listed.is_archived)
            || (listed.size_bytes.is_some() && self.size_bytes != listed.size_bytes)
            || self.default_branch != listed.default_branch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_creation_time_is_another_repository() {
        let at = |ms: i64| Timestamp::from_millisecond(1_800_000_000_000 + ms).unwrap();
        for (known_ms, name, found_ms, is_other) in [
            (Some(0), "acme/api", Some(0), false),
            (Some(250), "acme/renamed", Some(0), false),
            (Some(0), "acme/api", Some(1000), true),
            (Some(0), "acme/web", Some(-1000), true),
            (Some(0), "acme/web", None, false),
            (None, "Acme/API", Some(900_000), false),
            (None, "acme/renamed", Some(0), false),
            (None, "acme/renamed", Some(64_000), false),
            (None, "acme/web", Some(66_000), true),
        ] {
            let identity = ForgeIdentity {
                name: "acme/api".into(),
                created_at: known_ms.map(at),
                mirrored_at: at(60_000),
                public_clone_url: None,
                is_private: None,
                is_archived: None,
                size_bytes: None,
                default_branch: None,
            };
            assert_eq!(identity.is_other(Some(name), found_ms.map(at)), is_other, "{known_ms:?} {name} {found_ms:?}");
        }
    }
}
