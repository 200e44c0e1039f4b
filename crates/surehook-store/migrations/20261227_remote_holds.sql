-- A hold on deletions must outlast polls that fail for other reasons, which overwrite remotes.problem.

ALTER TABLE remotes ADD COLUMN deletions_held boolean NOT NULL DEFAULT false;

UPDATE remotes SET deletions_held = true WHERE problem = 'refs_missing';

COMMENT ON COLUMN remotes.deletions_held IS 'Whether deletions need confirmation. Only a successful poll clears it.';
