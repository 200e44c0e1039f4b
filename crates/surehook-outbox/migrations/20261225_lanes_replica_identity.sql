-- PostgreSQL 18 rejects UPDATE and DELETE on a published table whose replica identity contains an unpublished generated column.
-- The replica identity of outbox_lanes is the whole row, so turn becomes an ordinary column. Its values and its index are kept.
--
-- This migration must precede any that updates outbox_lanes: the database may already have such a publication.
ALTER TABLE outbox_lanes ALTER COLUMN turn DROP EXPRESSION;
ALTER TABLE outbox_lanes ALTER COLUMN turn SET DEFAULT 0;

CREATE FUNCTION outbox_set_lane_turn() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.turn := (NEW.last_seq + NEW.done_seq + NEW.epoch) / 32;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_set_lane_turn() IS 'Maintains outbox_lanes.turn.';

-- The condition avoids the function call for about 31 of 32 updates.
CREATE TRIGGER outbox_lanes_set_turn BEFORE INSERT OR UPDATE ON outbox_lanes
    FOR EACH ROW WHEN (NEW.turn <> (NEW.last_seq + NEW.done_seq + NEW.epoch) / 32) EXECUTE FUNCTION outbox_set_lane_turn();
