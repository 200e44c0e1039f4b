-- Lets the lists of pushes and builds read one page for a repository, an endpoint or a state, however rare it is.
--
-- The conditions on after_sha and head_sha are always true. Only the lists state them, so no other query's plan changes.
CREATE INDEX expected_builds_listed_by_repository ON expected_builds (repository_id, delivered_at) WHERE after_sha <> '';
CREATE INDEX expected_builds_listed_by_endpoint ON expected_builds (endpoint_id, delivered_at) WHERE after_sha <> '';
CREATE INDEX expected_builds_listed_by_state ON expected_builds (state, delivered_at)
    WHERE after_sha <> '' AND state <> 'finished';
CREATE INDEX pull_request_changes_listed_by_repository ON pull_request_changes (repository_id, created_at)
    WHERE head_sha <> '' AND change IN ('updated', 'resumed');
