-- Token expiry, public read and protected branches. Existing tokens and repositories keep their behavior.
ALTER TABLE tokens ADD COLUMN expires_at timestamptz;
COMMENT ON COLUMN tokens.expires_at IS 'The token is rejected from this time on. Null: it never expires.';

ALTER TABLE repositories
    ADD COLUMN public_read boolean NOT NULL DEFAULT false,
    ADD COLUMN protected_branches text[] NOT NULL DEFAULT '{}';
COMMENT ON COLUMN repositories.public_read IS 'Whether clones and fetches need no token.';
COMMENT ON COLUMN repositories.protected_branches IS 'Patterns of the branches that a push can neither rewrite nor delete.';
