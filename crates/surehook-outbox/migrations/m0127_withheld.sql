-- Stores two facts that 0.6.0 derived from an error text and from the version of a UUID. No existing row is rewritten.

ALTER TABLE outbox_deliveries ADD COLUMN has_new_id boolean NOT NULL DEFAULT false;

COMMENT ON COLUMN outbox_deliveries.has_new_id IS 'Whether this is a redelivery under a new id, for which replay is false. Releases up to 0.6.0 do not set it.';
COMMENT ON COLUMN outbox_attempts.cause_code IS 'A more precise code for cause, such as connection_refused or certificate_expired, or withheld if the delivery was skipped because of endpoints.send. NULL if none is known.';
COMMENT ON COLUMN outbox_dlq.is_outdated IS 'A newer event about the same ref or pull request was delivered to the endpoint or withheld from it, so this dead letter causes no alert.';
COMMENT ON COLUMN endpoints.send IS 'always, if-missing or never. Workers withhold the events of repositories with if-missing, and all events with never, except for redeliveries and replays.';
COMMENT ON COLUMN outbox_jobs.newest_pushes IS 'For a backfill: by aggregate and ref, the order of the newest push that outdates others. The id of each outdated pull request event is also a key. NULL: outdated events are sent.';

CREATE FUNCTION outbox_is_withheld(ends text, cause_code text, worker uuid) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE AS $$
    -- 0.6.0 stores no code. Its workers skip for no other reason, and an operator's skip has no worker.
    SELECT (ends = 'skipped' AND coalesce(cause_code = 'withheld', worker IS NOT NULL)) IS TRUE
$$;
COMMENT ON FUNCTION outbox_is_withheld IS 'Internal. Whether a row of outbox_attempts withheld its delivery.';
