-- Drops what only release 0.11.0 used. m0214 has converted alerts.told to pages.

ALTER TABLE alerts DROP COLUMN told;
ALTER TABLE forges DROP COLUMN push_body_from;
DROP FUNCTION IF EXISTS surehook_released_reason_code;
