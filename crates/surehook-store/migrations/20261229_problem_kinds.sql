-- The program defines the kinds of alerts, so a new kind needs no migration. Health checks open and resolve alerts.

ALTER TABLE alerts
    DROP CONSTRAINT alerts_kind_check,
    ADD CONSTRAINT alerts_kind_check CHECK (kind ~ '^[a-z][a-z_]*$'),
    ADD COLUMN source text;
COMMENT ON COLUMN alerts.source IS 'The health check that opened the alert and will resolve it. NULL if no health check opened it.';
