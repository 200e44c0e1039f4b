-- Lets a GitHub App be the credential of a forge connection.
--
-- The key has its own kind, so release 0.4.0 finds no token for such a connection, and never sends the key as one.
-- Its `key rotate` converts every kind.

ALTER TABLE forges ADD COLUMN app_id bigint CHECK (app_id > 0);

ALTER TABLE forge_secrets
    DROP CONSTRAINT forge_secrets_kind_check,
    ADD CONSTRAINT forge_secrets_kind_check CHECK (kind IN ('credential', 'hook', 'app_key'));

COMMENT ON COLUMN forges.app_id IS 'The GitHub App that the connection authenticates as, unless it has a token.';
COMMENT ON COLUMN forge_secrets.kind IS 'credential: the token for the API and for Git. app_key: the private key of the GitHub App. hook: verifies inbound webhooks.';
COMMENT ON COLUMN forge_recovery.hook_id IS 'GitHub''s id of the webhook, or minus the id of the app whose webhook it is. NULL: none has been found yet.';
