-- Servers test their watched directories and their public URL, and record the pushes of tokens that expire. The health
-- checks turn the results into alerts.

ALTER TABLE watches
    ADD COLUMN is_tested boolean NOT NULL DEFAULT false,
    ADD COLUMN write_error text CHECK (write_error <> ''),
    ADD COLUMN write_cause text;
COMMENT ON COLUMN watches.is_tested IS 'The server has tested whether it can write there. A command resets it to request a test.';
COMMENT ON COLUMN watches.write_error IS 'Why the latest test failed. NULL if it passed, or if there was none.';
COMMENT ON COLUMN watches.write_cause IS 'The cause code of write_error.';

CREATE TABLE public_urls (
    storage_id uuid NOT NULL REFERENCES storages ON DELETE CASCADE,
    url text NOT NULL,
    failure_cause text,
    PRIMARY KEY (storage_id, url)
);
COMMENT ON TABLE public_urls IS 'Each public_url through which a server has reached this installation.';
COMMENT ON COLUMN public_urls.storage_id IS 'The storage of that server. A server on another network may never reach the URL.';
COMMENT ON COLUMN public_urls.url IS 'As in storages.public_url.';
COMMENT ON COLUMN public_urls.failure_cause IS 'The cause code with which requests have failed for a minute. NULL while they succeed.';

ALTER TABLE tokens ADD COLUMN last_push_at timestamptz;
COMMENT ON COLUMN tokens.last_push_at IS 'When a token that has an expiry was last offered for a push, also after that expiry. Updated at most once a minute.';
