-- Notices about an owner's endpoint that are not due yet: its recovery, and its new dead letters.

CREATE TABLE endpoint_recoveries (
    endpoint_id uuid PRIMARY KEY,
    began_at timestamptz NOT NULL,
    cause text NOT NULL,
    reported text NOT NULL CHECK (reported IN ('failing', 'disabled'))
);
COMMENT ON TABLE endpoint_recoveries IS 'The endpoints that have had a success since their reported failure, and whose recovery is not published yet.';
COMMENT ON COLUMN endpoint_recoveries.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN endpoint_recoveries.began_at IS 'As in endpoint_failures.';
COMMENT ON COLUMN endpoint_recoveries.cause IS 'As in endpoint_failures.';
COMMENT ON COLUMN endpoint_recoveries.reported IS 'As in endpoint_failures.';

CREATE TABLE endpoint_new_letters (
    delivery_id uuid,
    failed_at timestamptz,
    endpoint_id uuid NOT NULL,
    PRIMARY KEY (delivery_id, failed_at)
);
COMMENT ON TABLE endpoint_new_letters IS 'The latest dead letters of endpoints with an owner, until a worker notes them in endpoint_letter_notices. Recorders only insert here, so they never wait for each other.';
COMMENT ON COLUMN endpoint_new_letters.delivery_id IS 'The dead letter.';
COMMENT ON COLUMN endpoint_new_letters.failed_at IS 'When it failed.';
COMMENT ON COLUMN endpoint_new_letters.endpoint_id IS 'Its endpoint.';

CREATE TABLE endpoint_letter_notices (
    endpoint_id uuid PRIMARY KEY,
    due_at timestamptz NOT NULL,
    unreported_since timestamptz
);
COMMENT ON TABLE endpoint_letter_notices IS 'The endpoints that have had a notice about dead letters within the last hour.';
COMMENT ON COLUMN endpoint_letter_notices.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN endpoint_letter_notices.due_at IS 'The earliest time of its next notice.';
COMMENT ON COLUMN endpoint_letter_notices.unreported_since IS 'When the first dead letter after the last notice failed. NULL: there is none.';

-- Each final failure sets `attempts`, also that of a replay. A notice that fails must not cause another.
CREATE FUNCTION outbox_note_new_letter() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER outbox_dlq_notice AFTER INSERT OR UPDATE OF attempts ON outbox_dlq FOR EACH ROW
    WHEN (NEW.state = 'dead' AND NEW.reason <> 'outdated' AND NOT starts_with(NEW.event_type, 'surehook.endpoint.'))
    EXECUTE FUNCTION outbox_note_new_letter();
