-- Workers record why an attempt got no response. Until now that was guessed from the wording of its error, so a host
-- named certificate.example.com looked like a TLS problem. The guess remains for the rows of earlier releases.
ALTER TABLE outbox_attempts ADD COLUMN cause text;
COMMENT ON COLUMN outbox_attempts.cause IS 'Why there was no HTTP response: unreachable, dns, certificate, private_address, timeout, not_sent or other. NULL if there was one, and in rows that releases before 0.3.0 wrote.';

CREATE FUNCTION outbox_failure_cause(cause text, status_code integer, was_sent boolean, error text) RETURNS text
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE
        WHEN status_code IS NOT NULL THEN 'http_' || status_code::text
        WHEN cause IS NOT NULL THEN cause
        WHEN NOT was_sent THEN 'not_sent'
        WHEN error ~ 'not a public address' THEN 'private_address'
        WHEN error ~ 'no (response|answer) within' THEN 'timeout'
        WHEN error ~ 'cannot resolve|looked up|has no address' THEN 'dns'
        WHEN error ~ 'certificate' THEN 'certificate'
        WHEN error ~ 'connect|os error|not read within' THEN 'unreachable'
        ELSE 'other' END
$$;
COMMENT ON FUNCTION outbox_failure_cause IS 'The class of a failed attempt, as in outbox_dlq.cause. Without a recorded cause, it is guessed from the messages of releases before 0.3.0.';

CREATE OR REPLACE FUNCTION outbox_describe_dead_letter() RETURNS trigger
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    -- The final attempt is written first, in the same transaction.
    NEW.cause := CASE WHEN NEW.reason IN ('row_missing', 'crashed_worker') THEN NEW.reason ELSE outbox_failure_cause(
        (SELECT a.cause FROM outbox_attempts AS a WHERE a.lane_id = NEW.lane_id AND a.seq = NEW.seq AND a.ends = 'failed'
          ORDER BY a.attempt DESC LIMIT 1),
        NEW.last_status_code, NOT NEW.headers ? ':error', NEW.last_error) END;
    NEW.queued_at := (SELECT d.created_at FROM outbox_deliveries AS d WHERE d.lane_id = NEW.lane_id AND d.seq = NEW.seq LIMIT 1);
    RETURN NEW;
END $$;
