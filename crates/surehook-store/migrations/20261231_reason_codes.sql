-- Resuming a suspended capture, and taking over a locked mirror, depended on the wording of a stored message.
--
-- A code names its message, because a running 0.3.0 replaces messages without deleting their codes.

CREATE TABLE repository_reason_codes (
    repository_id uuid NOT NULL REFERENCES repositories ON DELETE CASCADE,
    code text NOT NULL,
    message text NOT NULL,
    PRIMARY KEY (repository_id, code)
);

COMMENT ON TABLE repository_reason_codes IS 'The codes of messages in repositories.state_reason and remotes.last_error. A code applies while that column equals its message.';
COMMENT ON COLUMN repository_reason_codes.repository_id IS 'The repository that the message concerns.';
COMMENT ON COLUMN repository_reason_codes.code IS 'capture_suspended or mirror_locked.';
COMMENT ON COLUMN repository_reason_codes.message IS 'The last message that was stored with this code.';

CREATE FUNCTION surehook_released_reason_code(message text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN starts_with(message, 'its capture is suspended after') THEN 'capture_suspended'
                WHEN message = 'the mirror is in use by another fetch, a backup or maintenance' THEN 'mirror_locked' END
$$;
COMMENT ON FUNCTION surehook_released_reason_code IS 'The code of a message that a release up to 0.3.0 stored without one. Internal.';
