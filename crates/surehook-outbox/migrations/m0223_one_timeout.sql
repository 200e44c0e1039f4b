-- A timeout that began at 10 s and doubled made a slow receiver process its first webhooks twice, and out of order. Every
-- attempt now gets 60 s by default, and at most an hour.
--
-- Rows that have the old default stay as they are, because release 0.11.0 still writes it during a rolling upgrade.

ALTER TABLE endpoints
    ALTER COLUMN timeout_ms SET DEFAULT 60000,
    DROP CONSTRAINT endpoints_timeout_ms_check,
    ADD CONSTRAINT endpoints_timeout_ms_check CHECK (timeout_ms BETWEEN 100 AND 3600000);

COMMENT ON COLUMN endpoints.timeout_fixed IS 'timeout_ms was set explicitly. Otherwise 10000 and 60000 both stand for the default: 10 s for an alert endpoint, and 60 s for any other.';
COMMENT ON COLUMN endpoints.adaptive_timeout_ms IS 'Used only by release 0.11.0, during a rolling upgrade.';
COMMENT ON COLUMN endpoints.slow_response_at IS 'Used only by release 0.11.0, during a rolling upgrade.';
