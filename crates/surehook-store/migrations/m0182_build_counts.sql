-- Lets the overview count a month of builds by repository without reading each build.
--
-- Triggers keep the counts, so they also cover the previous release during a rolling upgrade.

CREATE TABLE seen_build_counts (
    day date NOT NULL,
    endpoint_id uuid NOT NULL,
    repository_id uuid NOT NULL,
    builds bigint NOT NULL CHECK (builds >= 0),
    PRIMARY KEY (day, endpoint_id, repository_id)
);

COMMENT ON TABLE seen_build_counts IS 'Internal. The number of rows of expected_builds that have started. Triggers keep it exact, so it expires with them.';
COMMENT ON COLUMN seen_build_counts.day IS 'The day of their delivered_at, in UTC.';
COMMENT ON COLUMN seen_build_counts.endpoint_id IS 'The endpoint.';
COMMENT ON COLUMN seen_build_counts.repository_id IS 'The repository.';
COMMENT ON COLUMN seen_build_counts.builds IS 'Their number. The row is deleted with the last of them.';

CREATE FUNCTION surehook_count_seen_build() RETURNS trigger LANGUAGE plpgsql SET enable_seqscan = off AS $$
DECLARE
    old_day date := OLD.delivered_at AT TIME ZONE 'UTC';
    remaining bigint;
BEGIN
    IF OLD.started_at IS NOT NULL THEN
        UPDATE seen_build_counts SET builds = builds - 1
         WHERE day = old_day AND endpoint_id = OLD.endpoint_id AND repository_id = OLD.repository_id
        RETURNING builds INTO remaining;
    END IF;
    IF remaining = 0 THEN
        DELETE FROM seen_build_counts
         WHERE day = old_day AND endpoint_id = OLD.endpoint_id AND repository_id = OLD.repository_id;
    END IF;
    IF NEW.started_at IS NOT NULL THEN
        INSERT INTO seen_build_counts AS c (day, endpoint_id, repository_id, builds)
        VALUES (NEW.delivered_at AT TIME ZONE 'UTC', NEW.endpoint_id, NEW.repository_id, 1)
            ON CONFLICT (day, endpoint_id, repository_id) DO UPDATE SET builds = c.builds + 1;
    END IF;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_count_seen_build IS 'Internal. Applies a change of expected_builds to seen_build_counts.';

CREATE TRIGGER expected_builds_count_inserted AFTER INSERT ON expected_builds
    FOR EACH ROW WHEN (NEW.started_at IS NOT NULL) EXECUTE FUNCTION surehook_count_seen_build();
CREATE TRIGGER expected_builds_count_updated AFTER UPDATE OF started_at, delivered_at ON expected_builds
    FOR EACH ROW WHEN ((OLD.started_at IS NULL) <> (NEW.started_at IS NULL) OR OLD.delivered_at <> NEW.delivered_at)
    EXECUTE FUNCTION surehook_count_seen_build();
CREATE TRIGGER expected_builds_count_deleted AFTER DELETE ON expected_builds
    FOR EACH ROW WHEN (OLD.started_at IS NOT NULL) EXECUTE FUNCTION surehook_count_seen_build();

-- Creating the triggers has locked the table against changes.
INSERT INTO seen_build_counts (day, endpoint_id, repository_id, builds)
SELECT (delivered_at AT TIME ZONE 'UTC')::date, endpoint_id, repository_id, count(*) FROM expected_builds
 WHERE started_at IS NOT NULL GROUP BY 1, 2, 3;

-- The few builds that were missed or rescued are scattered over the table, and are counted from this index alone.
CREATE INDEX expected_builds_counted_losses ON expected_builds (delivered_at)
    INCLUDE (endpoint_id, repository_id, state, started_at, was_missed, rescued_at, is_sent)
    WHERE was_missed OR state = 'missing' OR rescued_at IS NOT NULL;
