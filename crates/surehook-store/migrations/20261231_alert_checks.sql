-- After an outage of surehook itself, overdue work is no fault until it has had time to catch up.

CREATE TABLE alert_checks (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    due_at timestamptz NOT NULL,
    caught_up_at timestamptz
);
COMMENT ON TABLE alert_checks IS 'Shows when no process was checking for alerts. It has at most one row.';
COMMENT ON COLUMN alert_checks.singleton IS 'Always true.';
COMMENT ON COLUMN alert_checks.due_at IS 'When the next check is expected.';
COMMENT ON COLUMN alert_checks.caught_up_at IS 'The end of the time to catch up after the latest outage. NULL if there was none.';
