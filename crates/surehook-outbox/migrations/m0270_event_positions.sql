-- X-Event-Order is made from an event's time and position, so everything that a request is built from needs both.

-- Its result gains the position. Only other functions call it.
DROP FUNCTION IF EXISTS outbox_fan_out_short;

-- A dead letter can outlive its event. A stored one gets the position before its next replay, so the table is not rewritten.
ALTER TABLE outbox_dlq ADD COLUMN event_position integer;
COMMENT ON COLUMN outbox_dlq.event_position IS 'The event''s position_in_call, or 0 if it had expired. Set by a trigger. NULL until the state of a row from before 0.12.0 changes.';

UPDATE outbox_dlq AS q SET event_position = e.position_in_call FROM outbox_events AS e
 WHERE q.state = 'replaying' AND e.event_id = q.event_id AND e.created_at = q.event_created_at;

CREATE FUNCTION outbox_keep_event_position() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER outbox_dlq_position BEFORE INSERT OR UPDATE OF state ON outbox_dlq FOR EACH ROW
    WHEN (NEW.event_position IS NULL) EXECUTE FUNCTION outbox_keep_event_position();
