-- Two releases with different alert rules resolved and reopened each other's alerts during a rolling upgrade. The
-- oldest running release now decides alone. Also keeps the alert history that releases up to 0.4.0 promised to keep.

CREATE TABLE alert_monitors (
    release text PRIMARY KEY CHECK (release ~ '^[0-9]+[.][0-9]+[.][0-9]+$'),
    checked_at timestamptz NOT NULL DEFAULT now(),
    due_at timestamptz NOT NULL
);
COMMENT ON TABLE alert_monitors IS 'The releases that have checked for alerts. Of those that still do, only the oldest decides.';
COMMENT ON COLUMN alert_monitors.release IS 'MAJOR.MINOR.PATCH.';
COMMENT ON COLUMN alert_monitors.checked_at IS 'The time of a recent check.';
COMMENT ON COLUMN alert_monitors.due_at IS 'When its next check is expected.';

ALTER TABLE alert_checks ADD COLUMN release text NOT NULL DEFAULT '0.5.0';
COMMENT ON COLUMN alert_checks.release IS 'The input of the trigger that fills alert_monitors. The default is for 0.5.0, which does not know this column.';

INSERT INTO alert_monitors (release, due_at)
SELECT release, due_at FROM alert_checks WHERE due_at < now() + interval '1 hour';

-- This is a trigger so that it also sees the checks of 0.5.0. It runs even if the INSERT then changes no row.
CREATE FUNCTION surehook_record_alert_monitor() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO alert_monitors AS m (release, due_at) VALUES (NEW.release, NEW.due_at)
        ON CONFLICT (release) DO UPDATE SET checked_at = now(), due_at = excluded.due_at
     WHERE abs(extract(epoch FROM excluded.due_at - m.due_at)) > 5;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_record_alert_monitor IS 'Records that a process of a release checks for alerts.';

CREATE TRIGGER alert_checks_record_monitor BEFORE INSERT ON alert_checks
    FOR EACH ROW EXECUTE FUNCTION surehook_record_alert_monitor();

ALTER TABLE alerts ADD COLUMN is_permanent boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN alerts.is_permanent IS 'A release up to 0.4.0 opened it, so retention does not delete it.';

-- The upgrade to 0.5.0 may be part of this transaction.
UPDATE alerts AS a SET is_permanent = true
 WHERE NOT EXISTS (SELECT FROM surehook_migrations AS m
                    WHERE m.component = 'repositories' AND m.name = '20270102_alert_pages'
                      AND m.applied_at <> now() AND m.applied_at <= a.opened_at);

-- No process of 0.4.0 runs on this schema. Its tables and its function remain, because they were released.
DROP TRIGGER alerts_skip_further_build_alert ON alerts;
ALTER TABLE alerts ALTER COLUMN told SET DEFAULT 'muted';
COMMENT ON COLUMN alerts.told IS 'The last state that a release before 0.5.0 has sent. muted: alert_pages has the state.';
COMMENT ON FUNCTION surehook_skip_further_build_alert IS 'Unused.';
COMMENT ON TABLE build_alerts IS 'Unused since release 0.5.0.';
COMMENT ON COLUMN build_alerts.shared_at IS 'Unused.';
COMMENT ON TABLE missing_builds IS 'Unused since release 0.5.0.';
