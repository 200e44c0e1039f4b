-- If the repositories are restored with the database, no mark on disk shows the sequence numbers that were used after
-- the backup. So every restore starts a new epoch.

ALTER TABLE repositories ADD COLUMN needs_new_epoch boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN repositories.needs_new_epoch IS 'It has had no event since the database was restored, so receivers may have seen its next sequence numbers.';
