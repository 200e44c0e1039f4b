-- The wording of state_reason decided who may resume an endpoint, and whether it raises the alert endpoint_gone.

ALTER TABLE endpoints ADD COLUMN paused_by text;
COMMENT ON COLUMN endpoints.paused_by IS 'Who paused it: operator, owner, gone (a 410 response) or disabled (after disable_after_s). Any other value counts as operator. NULL unless it is paused.';
COMMENT ON COLUMN endpoints.gone_reason IS 'The state_reason of the last pause by gone or disabled. Only release 0.12.0 reads it.';

UPDATE endpoints
   SET paused_by = CASE
           WHEN state_reason = gone_reason AND starts_with(state_reason, 'it was disabled after') THEN 'disabled'
           WHEN state_reason = gone_reason THEN 'gone'
           WHEN state_reason = 'paused by its owner' AND owner IS NOT NULL THEN 'owner'
           ELSE 'operator' END
 WHERE state = 'paused';

CREATE FUNCTION outbox_note_gone_pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE FUNCTION outbox_attribute_pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';

-- Triggers fire in the order of their names, so these two precede endpoints_state_changed, which reads paused_by.
CREATE TRIGGER endpoints_gone_pause BEFORE UPDATE OF gone_reason ON endpoints FOR EACH ROW
    WHEN (OLD.state = 'active' AND NEW.state = 'paused' AND NEW.paused_by IS NULL)
    EXECUTE FUNCTION outbox_note_gone_pause();
CREATE TRIGGER endpoints_paused_by BEFORE INSERT OR UPDATE OF state, state_reason ON endpoints FOR EACH ROW
    EXECUTE FUNCTION outbox_attribute_pause();

ALTER TABLE endpoints ADD CONSTRAINT endpoints_paused_by_check CHECK ((state = 'paused') = (paused_by IS NOT NULL));
