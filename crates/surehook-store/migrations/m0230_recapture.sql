-- After a restore, a repository is captured before its pushes are sent.

ALTER TABLE repositories ADD COLUMN awaits_recapture boolean NOT NULL DEFAULT false;
CREATE INDEX repositories_awaiting_recapture ON repositories (storage_id) WHERE awaits_recapture;
ALTER TABLE remotes ADD COLUMN awaits_refetch boolean NOT NULL DEFAULT false;
ALTER TABLE storages ADD COLUMN was_restored boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN repositories.awaits_recapture IS 'The database was restored, and may still lack some of its pushes. Its lanes are parked meanwhile.';
COMMENT ON COLUMN remotes.awaits_refetch IS 'No poll has succeeded since the database was restored.';
COMMENT ON COLUMN storages.was_restored IS 'The database was restored from a backup, which may lack repositories that this storage finds again.';
