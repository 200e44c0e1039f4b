-- A token can belong to an owner, and then reads only that owner's endpoints and deliveries.
--
-- Release 0.4.0 does not read this column. It rejects such a token because of its longer text, and would find no grants.

ALTER TABLE tokens
    ADD COLUMN owner text,
    ADD CONSTRAINT tokens_owner_check CHECK (owner IS NULL OR owner <> '' AND NOT is_admin);

COMMENT ON COLUMN tokens.owner IS
    'The token can only read the endpoints with this endpoints.owner, and their deliveries. NULL for other tokens.';
