//! The SQL conditions that show whether a feature is in use. Without it, its tasks and health checks have nothing to do.

use uuid::Uuid;

/// There is a forge connection, which may be paused.
pub const HAS_FORGES: &str = "EXISTS (SELECT FROM forges)";

/// There is a followed repository, on any storage.
pub const HAS_REMOTES: &str = "EXISTS (SELECT FROM remotes)";

/// There is a watched directory, on any storage.
pub const HAS_WATCHES: &str = "EXISTS (SELECT FROM watches)";

/// A token has an expiry, and is not revoked.
pub const HAS_EXPIRING_TOKENS: &str = "EXISTS (SELECT FROM tokens WHERE expires_at IS NOT NULL AND revoked_at IS NULL)";

/// A `public_url` has led to this installation.
pub const HAS_PUBLIC_URLS: &str = "EXISTS (SELECT FROM public_urls)";

/// A watched directory of this storage awaits the server's test.
pub fn has_untested_watch(storage_id: Uuid) -> String {
    format!("EXISTS (SELECT FROM watches WHERE storage_id = '{storage_id}' AND NOT is_tested)")
}

/// There is a watched directory or an imported repository, on any storage.
pub const HAS_IMPORTS: &str = "EXISTS (SELECT FROM watches)
    OR EXISTS (SELECT FROM repositories WHERE origin = 'imported' AND state NOT IN ('deleted', 'detached'))";

/// A build is missing, or is still reported as missing.
pub const HAS_MISSING_BUILDS: &str = "EXISTS (SELECT FROM expected_builds WHERE state = 'missing')
    OR EXISTS (SELECT FROM alerts WHERE kind = 'build_missing' AND resolved_at IS NULL)";
