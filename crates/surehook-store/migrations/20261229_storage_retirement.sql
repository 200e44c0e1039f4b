-- Storages that are lost or no longer used. Their rows stay while a repository's history refers to them.

ALTER TABLE storages ADD COLUMN forgotten_at timestamptz;
COMMENT ON COLUMN storages.forgotten_at IS 'When an operator declared it lost, or it was found empty and without a server. Opening it again clears this.';
