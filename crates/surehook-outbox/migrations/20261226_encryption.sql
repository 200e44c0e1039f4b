-- Optional encryption of the endpoints' secrets.

CREATE TABLE outbox_master_key (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    key_id    text NOT NULL UNIQUE
);
INSERT INTO outbox_master_key (key_id) VALUES ('none');

COMMENT ON TABLE outbox_master_key IS 'Identifies the key that encrypts all secrets. Every row with a secret refers to it, so none can be written with another key or be missed by a rotation.';
COMMENT ON COLUMN outbox_master_key.singleton IS 'Limits the table to one row.';
COMMENT ON COLUMN outbox_master_key.key_id IS 'A fingerprint of the key, or none if secrets are not encrypted.';

-- Version 0.1.0 would sign with any text in secret, but cannot claim work for an endpoint where it is NULL.
ALTER TABLE endpoints
    ALTER COLUMN secret DROP NOT NULL,
    ADD COLUMN key_id text NOT NULL DEFAULT 'none'
        CONSTRAINT endpoints_use_master_key REFERENCES outbox_master_key (key_id) DEFERRABLE,
    ADD COLUMN ciphertext text,
    ADD CONSTRAINT endpoints_plain_or_encrypted CHECK (
        (key_id = 'none' AND secret IS NOT NULL AND ciphertext IS NULL)
        OR (key_id <> 'none' AND ciphertext IS NOT NULL AND secret IS NULL AND secret_next IS NULL AND headers = '{}'
            AND url ~ '^(subscriber:.*|https?://[^/]*/([*]{3})?)$' AND coalesce(url_credentials, '***') = '***'));

COMMENT ON COLUMN endpoints.key_id IS 'The master key of ciphertext, or none.';
COMMENT ON COLUMN endpoints.ciphertext IS 'The encrypted url, url_credentials, headers, secret and secret_next. If it is set, those columns are empty or masked.';
