-- An endpoint had one alert for all its missing builds, so an open alert hid every later fault. Each missing build now
-- belongs to one of several alerts. These are side tables, because release 0.3.0 reads alerts and expected_builds with *.

CREATE TABLE build_alerts (
    alert_id uuid PRIMARY KEY REFERENCES alerts ON DELETE CASCADE,
    missed_at timestamptz NOT NULL,
    shared_at timestamptz
);

COMMENT ON TABLE build_alerts IS 'Extends the alerts of the kind build_missing. One that release 0.3.0 opened has no row until a later release takes it over.';
COMMENT ON COLUMN build_alerts.alert_id IS 'The alert.';
COMMENT ON COLUMN build_alerts.missed_at IS 'When the first of its builds became missing.';
COMMENT ON COLUMN build_alerts.shared_at IS 'When a server of release 0.3.0 was last found to have updated the alert.';

CREATE TABLE missing_builds (
    event_id uuid NOT NULL,
    endpoint_id uuid NOT NULL,
    missed_at timestamptz NOT NULL DEFAULT now(),
    alert_id uuid REFERENCES alerts ON DELETE SET NULL,
    PRIMARY KEY (event_id, endpoint_id),
    FOREIGN KEY (event_id, endpoint_id) REFERENCES expected_builds (event_id, endpoint_id) ON DELETE CASCADE
);

COMMENT ON TABLE missing_builds IS 'The expected builds that were missing at the last health check.';
COMMENT ON COLUMN missing_builds.event_id IS 'The push or pull request.';
COMMENT ON COLUMN missing_builds.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN missing_builds.missed_at IS 'When a health check first found it missing.';
COMMENT ON COLUMN missing_builds.alert_id IS 'The alert that reports it. NULL while it waits for one.';

-- Finds the latest build of a repository that worked.
CREATE INDEX expected_builds_started ON expected_builds (repository_id, endpoint_id, greatest(started_at, delivered_at))
    WHERE started_at IS NOT NULL;
