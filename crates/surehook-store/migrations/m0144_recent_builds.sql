-- An endpoint's latest builds show whether its CI server still gets the forge's own webhook.

CREATE INDEX expected_builds_recent ON expected_builds (endpoint_id, pushed_at) WHERE started_at IS NOT NULL;
