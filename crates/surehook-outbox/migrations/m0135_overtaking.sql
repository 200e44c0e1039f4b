-- A receiver that accepts a later delivery of a lane shows that its 404 responses to the earlier ones are no outage.

ALTER TABLE outbox_lanes ADD COLUMN overtaken_seq bigint;

COMMENT ON COLUMN outbox_lanes.overtaken_seq IS 'The receiver has accepted a later delivery than the pending ones up to this number.';
