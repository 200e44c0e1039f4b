-- Retention summarized every expired push in one statement, at every run, and removed nothing if that failed. It now
-- lists the events that need a summary, reads each expiring row once, and records a failure instead of stopping.

CREATE TABLE outbox_kept_events (
    event_id uuid NOT NULL,
    endpoint_id uuid NOT NULL,
    event_type text NOT NULL,
    event_created_at timestamptz NOT NULL,
    scope text NOT NULL,
    subject_hash bytea NOT NULL,
    happened_at timestamptz NOT NULL,
    tiebreak bigint NOT NULL,
    lasting_state text,
    PRIMARY KEY (event_id, endpoint_id)
);
CREATE INDEX outbox_kept_events_by_scope ON outbox_kept_events (scope);
CREATE INDEX outbox_kept_events_by_subject ON outbox_kept_events (subject_hash, endpoint_id, happened_at, tiebreak);
COMMENT ON TABLE outbox_kept_events IS 'Internal. The expired events that have a subject, and that retention keeps for a delivery or dead letter. Only they get a summary in outbox_expired_subjects.';
COMMENT ON COLUMN outbox_kept_events.event_id IS 'The event.';
COMMENT ON COLUMN outbox_kept_events.endpoint_id IS 'The endpoint that it is kept for.';
COMMENT ON COLUMN outbox_kept_events.event_type IS 'As in outbox_events.';
COMMENT ON COLUMN outbox_kept_events.event_created_at IS 'When it was created.';
COMMENT ON COLUMN outbox_kept_events.scope IS 'The repository, or else the ordering key. Only the payloads of events with the same value are compared.';
COMMENT ON COLUMN outbox_kept_events.subject_hash IS 'See outbox_subject_hash.';
COMMENT ON COLUMN outbox_kept_events.happened_at IS 'As in outbox_expired_subjects.';
COMMENT ON COLUMN outbox_kept_events.tiebreak IS 'As in outbox_expired_subjects.';
COMMENT ON COLUMN outbox_kept_events.lasting_state IS 'As in outbox_expired_subjects.';

ALTER TABLE outbox_retention
    ADD COLUMN events_read_until timestamptz,
    ADD COLUMN attempts_read_until timestamptz,
    ADD COLUMN unsummarized_until timestamptz;
COMMENT ON COLUMN outbox_retention.events_read_until IS 'Earlier events are not read again for outbox_kept_events and outbox_expired_subjects.';
COMMENT ON COLUMN outbox_retention.attempts_read_until IS 'Earlier attempts are not read again for outbox_expired_successes.';
COMMENT ON COLUMN outbox_retention.unsummarized_until IS 'History before this time was removed although its summary had failed. Earlier events count as outdated.';
