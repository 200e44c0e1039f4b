//! The SQL conditions that show whether a feature is in use. Without it, its tasks and health checks have nothing to do.

/// There is a forge connection, which may be paused.
pub const HAS_FORGES: &str = "EXISTS (SELECT FROM forges)";

/// There is a followed repository, on any storage.
pub const HAS_REMOTES: &str = "EXISTS (SELECT FROM remotes)";

/// There is a watched directory or an imported repository, on any storage.
pub const HAS_IMPORTS: &str = "EXISTS (SELECT FROM watches)
    OR EXISTS (SELECT FROM repositories WHERE origin = 'imported' AND state NOT IN ('deleted', 'detached'))";

/// A build is missing, or is still recorded or reported as missing.
pub const HAS_MISSING_BUILDS: &str = "EXISTS (SELECT FROM expected_builds WHERE state = 'missing')
    OR EXISTS (SELECT FROM missing_builds)
    OR EXISTS (SELECT FROM alerts WHERE kind = 'build_missing' AND resolved_at IS NULL)";
