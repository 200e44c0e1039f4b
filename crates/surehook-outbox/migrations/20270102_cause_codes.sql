-- Alerts name the cause of a failure, such as an expired certificate. The values of the columns named cause are released
-- and less precise, so the code is stored beside them. Alerts also ignore a dead letter that a later push has replaced.
ALTER TABLE outbox_attempts ADD COLUMN cause_code text;
COMMENT ON COLUMN outbox_attempts.cause_code IS 'A more precise code for cause, such as connection_refused or certificate_expired. NULL if none is known.';

ALTER TABLE outbox_dlq ADD COLUMN cause_code text, ADD COLUMN is_outdated boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox_dlq.cause_code IS 'The cause_code of the last attempt. Set by a trigger.';
COMMENT ON COLUMN outbox_dlq.is_outdated IS 'A later push to the same ref was delivered to the endpoint, so this dead letter causes no alert.';

CREATE OR REPLACE FUNCTION outbox_describe_dead_letter() RETURNS trigger
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
DECLARE
    attempt_cause text;
BEGIN
    -- The final attempt is written first, in the same transaction.
    SELECT a.cause, a.cause_code INTO attempt_cause, NEW.cause_code FROM outbox_attempts AS a
     WHERE a.lane_id = NEW.lane_id AND a.seq = NEW.seq AND a.ends = 'failed' ORDER BY a.attempt DESC LIMIT 1;
    NEW.cause := CASE WHEN NEW.reason IN ('row_missing', 'crashed_worker') THEN NEW.reason
        ELSE outbox_failure_cause(attempt_cause, NEW.last_status_code, NOT NEW.headers ? ':error', NEW.last_error) END;
    NEW.queued_at := (SELECT d.created_at FROM outbox_deliveries AS d WHERE d.lane_id = NEW.lane_id AND d.seq = NEW.seq LIMIT 1);
    RETURN NEW;
END $$;
