-- Nothing showed how long a reported push had waited for its fetch, or that surehook had replaced the forge's body.

ALTER TABLE forge_reports ADD COLUMN replaced_because text;
CREATE INDEX forge_reports_replaced ON forge_reports (connection_id, report_id) WHERE replaced_because IS NOT NULL;
COMMENT ON COLUMN forge_reports.replaced_because IS 'Why an endpoint in the forge''s format got a rendered body instead of this one.';

ALTER TABLE remotes ADD COLUMN waiting_since timestamptz, ADD COLUMN is_poll_slow boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN remotes.waiting_since IS 'Since when a reported push has waited for a successful fetch. NULL: none waits.';
COMMENT ON COLUMN remotes.is_poll_slow IS 'A poll has run for an unusually long time, and none has finished since.';

-- A trigger also covers the webhooks and polls of the previous release during a rolling upgrade.
CREATE FUNCTION surehook_track_waiting_push() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.paused THEN
        NEW.waiting_since := NULL;
        NEW.is_poll_slow := false;
    ELSIF NEW.signals > OLD.signals AND NEW.last_hook_at IS DISTINCT FROM OLD.last_hook_at THEN
        NEW.waiting_since := coalesce(OLD.waiting_since, now());
    ELSIF NEW.last_poll_at > OLD.last_poll_at THEN
        NEW.is_poll_slow := false;
        IF OLD.waiting_since IS NOT NULL AND (NEW.problem IS NULL OR NEW.problem = 'refs_missing') THEN
            -- The remaining signals arrived during this poll.
            NEW.waiting_since := CASE WHEN NEW.signals > 0 THEN now() END;
        END IF;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_track_waiting_push IS 'Internal. Starts the wait of a remote at a webhook, and ends it at a successful fetch.';

CREATE TRIGGER remotes_track_waiting_push BEFORE UPDATE OF last_hook_at, last_poll_at, paused ON remotes
    FOR EACH ROW EXECUTE FUNCTION surehook_track_waiting_push();
