-- A pruned build keeps its row, so that every version of the receiver still recognizes a duplicate of its delivery.

ALTER TABLE inbox_builds ADD COLUMN pruned_at timestamptz;
CREATE INDEX inbox_builds_prunable ON inbox_builds (receiver_id, build_id) WHERE finished_at IS NOT NULL AND pruned_at IS NULL;

COMMENT ON COLUMN inbox_builds.pruned_at IS 'When the build''s directory and payload were deleted.';
