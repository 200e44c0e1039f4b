-- Build deadlines read the statuses of a forge connection's repositories from the forge.

ALTER TABLE expected_builds
    ADD COLUMN forge_read_at timestamptz,
    ADD COLUMN forge_tried_at timestamptz,
    ADD COLUMN forge_problem text,
    ADD COLUMN forge_error text,
    ADD COLUMN forge_is_running boolean NOT NULL DEFAULT false;

CREATE INDEX expected_builds_running_on_forge ON expected_builds (delivered_at) WHERE forge_is_running;

COMMENT ON COLUMN expected_builds.forge_read_at IS 'The statuses that the forge had at this time are stored. The build cannot miss a later deadline.';
COMMENT ON COLUMN expected_builds.forge_tried_at IS 'When the last read of the forge ended, with or without success.';
COMMENT ON COLUMN expected_builds.forge_problem IS 'Why that read failed: unreachable, rate_limited or rejected. NULL after a success.';
COMMENT ON COLUMN expected_builds.forge_error IS 'The description of that failure. After a success, why the check runs could not be read.';
COMMENT ON COLUMN expected_builds.forge_is_running IS 'Whether its own commit was pending at the last read. Reads then continue, even if a later commit has finished the build.';

ALTER TABLE commit_statuses ADD COLUMN forge_key text;

COMMENT ON COLUMN commit_statuses.forge_key IS 'Identifies a status or check run that was read from a forge, so that it is stored once.';
