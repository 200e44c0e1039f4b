-- Records how far history has been removed. A gap between partitions does not show that: the weeks in which no process
-- ran were never created.

ALTER TABLE outbox_retention ADD COLUMN removed_until timestamptz;
COMMENT ON COLUMN outbox_retention.removed_until IS 'The end of the latest partition that was dropped or replaced. NULL if none is known.';

-- Retention works from the oldest week on, so it can have left a gap only after a week that it had to keep.
UPDATE outbox_retention SET removed_until = (
    SELECT max(w.next_starts_at)
      FROM (SELECT ends_at, lead(starts_at) OVER (ORDER BY starts_at) AS next_starts_at
              FROM outbox_partitions WHERE parent = 'outbox_events') AS w
     WHERE w.ends_at < w.next_starts_at AND w.next_starts_at <= now()
       AND w.ends_at IN (SELECT ends_at FROM outbox_retention_pins
                          UNION ALL
                         SELECT ends_at FROM outbox_partition_notes WHERE coalesce(leaving_since, compacted_at) IS NOT NULL));

-- A note is deleted after its partition. A trigger also covers the previous release during a rolling upgrade.
CREATE FUNCTION outbox_record_removal() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    UPDATE outbox_retention SET removed_until = OLD.ends_at WHERE removed_until IS NULL OR removed_until < OLD.ends_at;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION outbox_record_removal IS 'Internal. Advances outbox_retention.removed_until.';

CREATE TRIGGER outbox_partition_notes_record_removal AFTER DELETE ON outbox_partition_notes
    FOR EACH ROW EXECUTE FUNCTION outbox_record_removal();
