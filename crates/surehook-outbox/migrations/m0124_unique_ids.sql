-- Logical replication copies rows but not sequences, and setval can move a sequence back. A lane id that is drawn again
-- sends one endpoint's events to another, and a staged id that is too low reorders events. Lane ids become unique, and
-- every insert first advances a sequence that is behind its table.

-- This table is never updated, so a unique index has no old row versions to check.
ALTER TABLE outbox_lane_keys ADD COLUMN duplicate_rank integer NOT NULL DEFAULT 0;
COMMENT ON COLUMN outbox_lane_keys.duplicate_rank IS 'Above 0 only if another lane had the same id before ids were unique. doctor reports such lanes.';
UPDATE outbox_lane_keys AS k SET duplicate_rank = ranked.rank
  FROM (SELECT endpoint_id, ordering_key, row_number() OVER (PARTITION BY lane_id) - 1 AS rank FROM outbox_lane_keys) AS ranked
 WHERE ranked.rank > 0 AND k.endpoint_id = ranked.endpoint_id AND k.ordering_key = ranked.ordering_key;
CREATE UNIQUE INDEX outbox_lane_keys_lane_id_key ON outbox_lane_keys (lane_id, duplicate_rank);
CREATE INDEX outbox_lane_keys_duplicates ON outbox_lane_keys (lane_id) WHERE duplicate_rank > 0;

-- With the index, a producer visits none of the row's old versions.
ALTER TABLE outbox_identity ADD COLUMN staged_floor bigint NOT NULL DEFAULT 0;
COMMENT ON COLUMN outbox_identity.staged_floor IS 'Workers may start their scans at this staged_id, so a new event needs a higher one.';
CREATE INDEX outbox_identity_staged_floor ON outbox_identity (staged_floor);

CREATE FUNCTION outbox_advance_sequence(id_sequence regclass, id_table regclass, id_column text) RETURNS void
LANGUAGE plpgsql SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    -- Leaves room for the ids of uncommitted rows, and for those that are drawn between the comparison and setval.
    gap CONSTANT bigint := 10000;
    highest bigint;
BEGIN
    -- The lower bound keeps the scan from visiting deleted rows.
    EXECUTE format('SELECT %1$I FROM %2$s WHERE %1$I > $1 ORDER BY 1 DESC LIMIT 1', id_column, id_table)
       INTO highest USING coalesce(pg_sequence_last_value(id_sequence), 0);
    IF highest IS NULL THEN
        RETURN;
    END IF;
    BEGIN
        -- Without the lock, a slower session could move the sequence back again.
        PERFORM pg_advisory_xact_lock(1936223010, id_sequence::integer);
        -- After a restart at any value, the sequence has no last value, and only nextval shows its position.
        IF highest > coalesce(pg_sequence_last_value(id_sequence), nextval(id_sequence)) THEN
            PERFORM setval(id_sequence, highest + gap);
            RAISE LOG 'surehook advanced the sequence %, which was behind the table %', id_sequence, id_table;
        END IF;
        -- Rolling back this block releases the lock before the caller commits, and does not undo setval.
        RAISE SQLSTATE 'SH010';
    EXCEPTION WHEN SQLSTATE 'SH010' THEN
        NULL;
    END;
END $$;
COMMENT ON FUNCTION outbox_advance_sequence IS 'Internal. Moves a sequence past the highest value of an indexed column, if it is behind.';

CREATE FUNCTION outbox_check_sequence() RETURNS trigger
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    last_id bigint := coalesce(pg_sequence_last_value(TG_ARGV[0]::regclass), 0);
BEGIN
    -- Serializable producers that read the end of an index, and then insert there, would abort each other.
    IF current_setting('transaction_isolation') = 'serializable' AND last_id > 0 THEN
        RETURN NULL;
    END IF;
    -- An unordered endpoint gets a lane for each event, so this table has a check whose plan is cached.
    IF TG_TABLE_NAME = 'outbox_lane_keys' THEN
        PERFORM FROM outbox_lane_keys WHERE lane_id > last_id ORDER BY lane_id LIMIT 1;
        IF NOT FOUND THEN
            RETURN NULL;
        END IF;
    END IF;
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, TG_RELID, TG_ARGV[1]);
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_check_sequence IS 'Internal. Advances a lagging sequence before an insert. Its arguments are the sequence and the column.';

-- No constraint would reject a staged id that is merely too low, so the id is checked after it is drawn.
CREATE FUNCTION outbox_check_staged_id() RETURNS trigger
LANGUAGE plpgsql SET enable_seqscan = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    drawn_id bigint := NEW.staged_id;
BEGIN
    -- As in outbox_check_sequence.
    IF current_setting('transaction_isolation') = 'serializable' AND drawn_id > 1 THEN
        RETURN NEW;
    END IF;
    PERFORM FROM outbox_identity WHERE staged_floor >= drawn_id
    UNION ALL
    (SELECT FROM outbox_staged_events WHERE staged_id >= drawn_id ORDER BY staged_id LIMIT 1);
    IF NOT FOUND THEN
        RETURN NEW;
    END IF;
    -- A row that is loaded with its id, as from a dump, keeps it.
    BEGIN
        IF currval(TG_ARGV[0]) <> drawn_id THEN
            RETURN NEW;
        END IF;
    EXCEPTION WHEN object_not_in_prerequisite_state THEN
        RETURN NEW;
    END;
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, TG_RELID, TG_ARGV[1]);
    PERFORM outbox_advance_sequence(TG_ARGV[0]::regclass, 'outbox_identity', 'staged_floor');
    NEW.staged_id := nextval(TG_ARGV[0]);
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_check_staged_id IS 'Internal. Draws a staged_id again if it is not above those of earlier events. It has the arguments of outbox_check_sequence.';

CREATE TRIGGER check_sequence BEFORE INSERT ON outbox_lane_keys
    EXECUTE FUNCTION outbox_check_sequence('outbox_lanes_lane_id_seq', 'lane_id');
CREATE TRIGGER check_sequence BEFORE INSERT ON outbox_unmatched_events
    EXECUTE FUNCTION outbox_check_sequence('outbox_unmatched_events_count_id_seq', 'count_id');
CREATE TRIGGER check_sequence BEFORE INSERT ON outbox_staged_events FOR EACH ROW
    EXECUTE FUNCTION outbox_check_staged_id('outbox_staged_events_staged_id_seq', 'staged_id');
