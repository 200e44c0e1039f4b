-- Refreshing a copy from production overwrites its pause, which running processes took for `restore --resume`. These
-- columns travel with the data, so they reveal a refresh, and stay the same in a failover or in the installation's backups.

ALTER TABLE surehook_installation
    ADD COLUMN pause_id uuid,
    ADD COLUMN resumed_at timestamptz,
    ADD COLUMN created_at timestamptz NOT NULL DEFAULT now();

UPDATE surehook_installation
   SET pause_id = CASE WHEN is_paused THEN gen_random_uuid() END,
       created_at = least(created_at, (SELECT min(applied_at) FROM surehook_migrations));

COMMENT ON COLUMN surehook_installation.pause_id IS 'Random for each pause, and kept after it. It distinguishes a copy from its original.';
COMMENT ON COLUMN surehook_installation.resumed_at IS 'When restore --resume last ran. NULL if it has not run since the last pause.';
COMMENT ON COLUMN surehook_installation.created_at IS 'When the first migration was applied.';
