-- The triggers of alerts.

-- Every release relies on this trigger to record its checks. It runs even if the INSERT then changes no row.
CREATE OR REPLACE FUNCTION surehook_record_alert_monitor()
RETURNS trigger
LANGUAGE plpgsql
SET search_path FROM CURRENT
AS $$
BEGIN
    INSERT INTO alert_monitors AS m (release, due_at) VALUES (NEW.release, NEW.due_at)
        ON CONFLICT (release) DO UPDATE SET checked_at = now(), due_at = excluded.due_at
     WHERE abs(extract(epoch FROM excluded.due_at - m.due_at)) > 5;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_record_alert_monitor IS 'Records that a process of a release checks for alerts.';
