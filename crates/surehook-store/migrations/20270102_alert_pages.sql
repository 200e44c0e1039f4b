-- An alert was sent only when it opened, so an open one hid every later fault of its kind and subject. An alert now has
-- a cause and members, and what was sent is kept apart from it, as pages.

ALTER TABLE alerts
    ADD COLUMN cause text,
    ADD COLUMN members jsonb NOT NULL DEFAULT '[]' CHECK (jsonb_typeof(members) = 'array'),
    ADD COLUMN is_tentative boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN alerts.cause IS 'The code of the cause, or unspecified. NULL if neither the cause nor the members are known, as in releases before 0.5.0.';
COMMENT ON COLUMN alerts.members IS 'The repositories or endpoints that it affects. If this is empty, the subject is the only member.';
COMMENT ON COLUMN alerts.is_tentative IS 'The problem is ending or uncertain. It sends no page, and keeps its pages open.';
COMMENT ON COLUMN alerts.told IS 'The last state that a release before 0.5.0 has sent. muted: such a release must not send it, because alert_pages decides.';

CREATE INDEX alerts_resolved ON alerts (resolved_at) WHERE resolved_at IS NOT NULL;

CREATE TABLE alert_pages (
    page_id uuid PRIMARY KEY,
    alert_id uuid NOT NULL REFERENCES alerts ON DELETE CASCADE,
    kind text NOT NULL,
    subject text NOT NULL,
    number integer NOT NULL CHECK (number > 0),
    dedup_key text NOT NULL,
    name text NOT NULL,
    details text NOT NULL,
    cause text NOT NULL,
    scope text NOT NULL,
    members text[] NOT NULL,
    subjects text[] NOT NULL,
    named jsonb NOT NULL CHECK (jsonb_typeof(named) = 'array'),
    failed_at timestamptz NOT NULL,
    opened_at timestamptz NOT NULL,
    resolved_at timestamptz CHECK (resolved_at >= opened_at)
);
COMMENT ON TABLE alert_pages IS 'The incidents that were enqueued for the alert endpoints, each in the transaction of its event.';
COMMENT ON COLUMN alert_pages.page_id IS 'Sent as alert_id. The first page of an alert has the id of that alert.';
COMMENT ON COLUMN alert_pages.alert_id IS 'The alert that its text comes from.';
COMMENT ON COLUMN alert_pages.kind IS 'The kind of that alert.';
COMMENT ON COLUMN alert_pages.subject IS 'The subject of that alert.';
COMMENT ON COLUMN alert_pages.number IS 'Counts the pages of the kind and subject.';
COMMENT ON COLUMN alert_pages.dedup_key IS 'The key of its trigger and its resolve.';
COMMENT ON COLUMN alert_pages.name IS 'The name of the subject, or empty.';
COMMENT ON COLUMN alert_pages.details IS 'The text that was sent.';
COMMENT ON COLUMN alert_pages.cause IS 'The code of the cause.';
COMMENT ON COLUMN alert_pages.scope IS 'The host, volume or subject that its members have in common.';
COMMENT ON COLUMN alert_pages.members IS 'The names of the members that were sent.';
COMMENT ON COLUMN alert_pages.subjects IS 'The names of the subjects that were sent.';
COMMENT ON COLUMN alert_pages.named IS 'The members that keep it open, each with its problem and cause.';
COMMENT ON COLUMN alert_pages.failed_at IS 'When the first of its members failed.';
COMMENT ON COLUMN alert_pages.opened_at IS 'When its trigger was enqueued.';
COMMENT ON COLUMN alert_pages.resolved_at IS 'When its resolve was enqueued. NULL while it is open.';

CREATE INDEX alert_pages_of_alert ON alert_pages (alert_id);
CREATE INDEX alert_pages_by_end ON alert_pages (coalesce(resolved_at, 'infinity'));

CREATE TABLE alert_page_numbers (
    kind text NOT NULL,
    subject text NOT NULL,
    number integer NOT NULL CHECK (number > 0),
    used_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (kind, subject)
);
COMMENT ON TABLE alert_page_numbers IS 'The outbox and every watchdog count from here, so they give one incident the same key, and the next one another.';
COMMENT ON COLUMN alert_page_numbers.kind IS 'The kind of alert.';
COMMENT ON COLUMN alert_page_numbers.subject IS 'Its subject.';
COMMENT ON COLUMN alert_page_numbers.number IS 'The highest number of a page in alert_pages, or of one that a watchdog has resolved.';
COMMENT ON COLUMN alert_page_numbers.used_at IS 'When it was last raised.';

COMMENT ON TABLE build_alerts IS 'Only a running process of release 0.4.0 uses it.';
COMMENT ON TABLE missing_builds IS 'Only a running process of release 0.4.0 uses it.';

-- Release 0.4.0 opens further alerts about an endpoint's builds, with a suffix in the subject. A later release resolves
-- them, so during a rolling upgrade the two would page for the same builds again and again.
CREATE FUNCTION surehook_skip_further_build_alert() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF EXISTS (SELECT FROM alerts WHERE kind = NEW.kind AND subject = split_part(NEW.subject, ':', 1)
                                    AND resolved_at IS NULL AND cause IS NOT NULL) THEN
        RETURN NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION surehook_skip_further_build_alert IS 'Discards an alert of release 0.4.0 about builds that a later release already reports.';

CREATE TRIGGER alerts_skip_further_build_alert BEFORE INSERT ON alerts FOR EACH ROW
    WHEN (NEW.kind = 'build_missing' AND strpos(NEW.subject, ':') > 0) EXECUTE FUNCTION surehook_skip_further_build_alert();
