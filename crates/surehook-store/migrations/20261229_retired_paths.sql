-- Lets the replacement of a watched repository that was moved to a trash directory take over its endpoints.

ALTER TABLE repositories ADD COLUMN retired_from bytea;
COMMENT ON COLUMN repositories.retired_from IS 'The path that a watched repository had before its directory lost the suffix .git. A repository that appears there takes over its endpoints.';
