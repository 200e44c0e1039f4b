-- A run's name does not identify its file, and its trigger does not identify its event. The previous release reads
-- neither column.

ALTER TABLE status_origins
    ADD COLUMN event text,
    ADD COLUMN path text;

COMMENT ON COLUMN status_origins.event IS 'The event that started a workflow''s run, such as merge_group. NULL: unknown.';
COMMENT ON COLUMN status_origins.path IS 'The file of a workflow''s run. NULL: unknown.';
