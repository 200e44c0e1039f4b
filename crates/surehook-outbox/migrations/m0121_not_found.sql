-- Some proxies respond with 404 while the receiver behind them is stopped, so an outage made dead letters.
-- A 404 from a URL that has worked is now transient. Stored endpoints keep counting it as a rejection.

ALTER TABLE endpoints
    ADD COLUMN not_found text NOT NULL DEFAULT 'reject' CHECK (not_found IN ('auto', 'reject')),
    ADD COLUMN url_changed_at timestamptz;
ALTER TABLE endpoints ALTER COLUMN not_found SET DEFAULT 'auto';
COMMENT ON COLUMN endpoints.not_found IS 'How a 404 counts: auto is a transient failure if the URL has worked, and reject is always a rejection.';
COMMENT ON COLUMN endpoints.url_changed_at IS 'When the URL last changed. Earlier successes were those of another URL.';

UPDATE endpoints SET retained_settings = retained_settings || '{"not_found": "reject"}' WHERE state <> 'removed';
