-- A customer may never finish a rotation, so one at an owned endpoint finishes by itself. Stored rotations get no
-- deadline, because nobody has told their receivers of one.

ALTER TABLE endpoints ADD COLUMN rotation_ends_at timestamptz;
COMMENT ON COLUMN endpoints.rotation_ends_at IS 'When the second secret becomes the only one. NULL if only a request finishes the rotation. Ignored without a second secret.';

CREATE INDEX endpoints_by_rotation_end ON endpoints (rotation_ends_at) WHERE rotation_ends_at IS NOT NULL AND state <> 'removed';
