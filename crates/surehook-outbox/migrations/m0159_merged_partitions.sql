-- Pinned weeks are merged in one table after another. Meanwhile, a week and the merged range can have the same start.

ALTER TABLE outbox_retention_pins
    DROP CONSTRAINT outbox_retention_pins_pkey,
    ADD CONSTRAINT outbox_retention_pins_pkey PRIMARY KEY (starts_at, ends_at, why, endpoint_id);

COMMENT ON COLUMN outbox_retention_pins.starts_at IS 'The lower bound of the partitions, which cover one week or several merged ones.';
