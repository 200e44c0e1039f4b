-- Adds the values of `send` with which a worker asks a gate before each request. Release 0.11.0 reads them as `always`,
-- so a trigger keeps it from claiming such an endpoint's lanes.

ALTER TABLE endpoints
    DROP CONSTRAINT endpoints_send_check,
    ADD CONSTRAINT endpoints_send_check CHECK (send IN ('always', 'if-missing', 'never', 'latest', 'if-passed'));
COMMENT ON COLUMN endpoints.send IS 'always, if-missing, never, latest or if-passed. Workers withhold the events of repositories with if-missing, and all events with never, except for redeliveries and replays. With latest and if-passed, a gate decides about every request.';

ALTER TABLE outbox_lanes ADD COLUMN claimed_epoch bigint;
COMMENT ON COLUMN outbox_lanes.claimed_epoch IS 'The epoch of the last claim by a worker that knows of gates. Release 0.11.0 does not set it.';

CREATE FUNCTION outbox_refuse_ungated_claim() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER outbox_lanes_ungated_claim BEFORE UPDATE OF owner ON outbox_lanes FOR EACH ROW
    WHEN (NEW.epoch <> OLD.epoch AND NEW.owner IS NOT NULL AND NEW.claimed_epoch IS DISTINCT FROM NEW.epoch)
    EXECUTE FUNCTION outbox_refuse_ungated_claim();
