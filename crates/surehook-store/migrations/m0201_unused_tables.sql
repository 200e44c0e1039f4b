-- No release after 0.5.0 reads or writes these tables. expected_builds and alerts have the missing builds, and m0117
-- has copied the pushers to forge_reports.

-- Dropping a foreign key locks the table that it references. Naming those here lets the migrator lock them in advance.
LOCK TABLE alerts;
LOCK TABLE expected_builds;
LOCK TABLE forges;

DROP TABLE build_alerts;
DROP TABLE missing_builds;
DROP TABLE forge_pushers;
DROP FUNCTION surehook_skip_further_build_alert;
