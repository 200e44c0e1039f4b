-- A CI server can keep the forge's own webhook. Its endpoint then sends only for a missing build, or never, in which case
-- it needs no URL.

ALTER TABLE endpoints
    ADD COLUMN send text NOT NULL DEFAULT 'always' CHECK (send IN ('always', 'if-missing', 'never')),
    DROP CONSTRAINT endpoints_url_check,
    DROP CONSTRAINT endpoints_plain_or_encrypted;

ALTER TABLE endpoints
    ADD CONSTRAINT endpoints_url_check CHECK (
        (url ~ '^https?://'
         OR url ~ '^subscriber:[A-Za-z0-9][A-Za-z0-9._-]{0,99}$' AND format = 'native'
         OR url = '' AND send = 'never')
        AND octet_length(url) <= 2048),
    ADD CONSTRAINT endpoints_plain_or_encrypted CHECK (
        state = 'removed'
        OR key_id = 'none' AND secret IS NOT NULL AND ciphertext IS NULL
        OR key_id <> 'none' AND ciphertext IS NOT NULL AND secret IS NULL AND secret_next IS NULL AND headers = '{}'
           AND url ~ '^(subscriber:.*|https?://[^/]*/([*]{3})?)?$' AND coalesce(url_credentials, '***') = '***');

COMMENT ON COLUMN endpoints.send IS 'always, if-missing or never. With the last two, workers skip every delivery that is not a redelivery or replay.';
COMMENT ON COLUMN endpoints.url IS 'An absolute http or https URL, or subscriber:NAME for a handler in the worker''s process. It can be empty if send is never.';
