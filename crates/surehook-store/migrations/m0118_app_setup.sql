-- Stores a GitHub App's settings, so that every command can compare them with the endpoints without a request.

ALTER TABLE forge_access ADD COLUMN app_setup jsonb CHECK (jsonb_typeof(app_setup) = 'object');

COMMENT ON COLUMN forge_access.app_setup IS 'The installation and webhook of the GitHub App, as a listing last read them. NULL: none has.';
