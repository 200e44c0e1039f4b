-- Resuming a disabled endpoint forgot when it had begun to miss events, so that a later catch-up did not send them.

ALTER TABLE endpoints ADD COLUMN missed_since timestamptz;

COMMENT ON COLUMN endpoints.missed_since IS 'When it was disabled, if it has been resumed and has not caught up since.';

CREATE OR REPLACE FUNCTION outbox_follow_state_change() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    first_failed_at timestamptz;
BEGIN
    IF NEW.state <> 'paused' THEN
        NEW.missed_since := least(OLD.missed_since, OLD.disabled_at);
        NEW.disabled_at := NULL;
    END IF;
    IF NEW.state = 'active' THEN
        NEW.resumed_at := clock_timestamp();
        -- Its retries can be hours apart.
        IF NEW.owner IS NOT NULL THEN
            PERFORM outbox_end_backoff(NEW.endpoint_id);
        END IF;
    ELSIF NEW.state = 'paused' AND NEW.owner IS NOT NULL AND NEW.disabled_at IS NULL
          AND outbox_is_gone(NEW.state_reason, NEW.gone_reason) THEN
        NEW.disabled_at := clock_timestamp();
        INSERT INTO endpoint_failures AS f (endpoint_id, began_at, failed_at, failed_at_uptime_s, cause, reported)
        VALUES (NEW.endpoint_id, NEW.disabled_at, NEW.disabled_at, 0, 'http_410', 'disabled')
            ON CONFLICT (endpoint_id) DO UPDATE SET failed_at = excluded.failed_at, cause = excluded.cause, reported = excluded.reported
        RETURNING f.began_at INTO first_failed_at;
        PERFORM outbox_publish_transition('disabled', NEW.endpoint_id, NEW.name, NEW.owner, 'http_410', first_failed_at);
    END IF;
    RETURN NEW;
END $$;
