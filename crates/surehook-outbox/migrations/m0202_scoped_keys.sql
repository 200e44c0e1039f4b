-- An idempotency key identifies an event only within its type and aggregate.
--
-- The scope is appended to the stored key, and the primary key stays. Release 0.11.0 deletes expired rows by that column
-- alone, and would otherwise delete the same key of other events too. Existing rows stay as they are until they expire,
-- because a call that is waiting for this migration still stores one.

ALTER TABLE outbox_idempotency_keys
    ADD COLUMN is_scoped boolean NOT NULL DEFAULT false,
    DROP CONSTRAINT outbox_idempotency_keys_idempotency_key_check,
    ADD CONSTRAINT outbox_idempotency_keys_idempotency_key_check
        CHECK (octet_length(idempotency_key) - CASE WHEN is_scoped THEN 17 ELSE 0 END BETWEEN 1 AND 500);

-- New rows never enter this index, so reading it causes no serialization failure. Its collation keeps the planner from
-- using the primary key instead.
CREATE INDEX outbox_idempotency_keys_unscoped ON outbox_idempotency_keys (idempotency_key COLLATE "C") WHERE NOT is_scoped;

COMMENT ON COLUMN outbox_idempotency_keys.idempotency_key IS
    'Chosen by the producer. If is_scoped, a space and the outbox_fingerprint of the event, as 16 hex digits, follow it.';
COMMENT ON COLUMN outbox_idempotency_keys.is_scoped IS 'False for keys from release 0.11.0 and earlier.';
COMMENT ON COLUMN outbox_idempotency_keys.fingerprint IS
    'Unless is_scoped, the outbox_fingerprint of the event. NULL for keys from release 0.4.0 and earlier, which match any event.';
