-- A removed endpoint loses its credentials, and a purge erases what it has received and answered. Workers record their
-- role, so that doctor can tell whether any of them can create partitions.
--
-- Endpoints that are already removed keep their credentials until their row is next written, as by another removal.

ALTER TABLE endpoints DROP CONSTRAINT endpoints_plain_or_encrypted,
    ADD CONSTRAINT endpoints_plain_or_encrypted CHECK (
        state = 'removed'
        OR key_id = 'none' AND secret IS NOT NULL AND ciphertext IS NULL
        OR key_id <> 'none' AND ciphertext IS NOT NULL AND secret IS NULL AND secret_next IS NULL AND headers = '{}'
           AND url ~ '^(subscriber:.*|https?://[^/]*/([*]{3})?)$' AND coalesce(url_credentials, '***') = '***');

CREATE FUNCTION outbox_blank_credentials() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NEW.secret := NULL;
    NEW.secret_next := NULL;
    NEW.headers := '{}';
    NEW.url_credentials := NULL;
    NEW.url := regexp_replace(NEW.url, '^(https?://)[^/?#]*@', '\1');
    NEW.ciphertext := NULL;
    NEW.client_certificate := NULL;
    NEW.client_key := NULL;
    NEW.client_key_id := NULL;
    -- A template for the URL or the body can contain a token.
    NEW.template_secrets := NULL;
    IF NEW.format = 'template' THEN
        NEW.routing := NULL;
    END IF;
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_blank_credentials IS 'Keeps credentials out of a removed endpoint, whichever program writes its row.';

CREATE TRIGGER endpoints_blank_credentials BEFORE UPDATE ON endpoints
    FOR EACH ROW WHEN (NEW.state = 'removed') EXECUTE FUNCTION outbox_blank_credentials();

ALTER TABLE outbox_events ADD COLUMN is_erased boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox_events.is_erased IS 'A purge has emptied payload. The event is never sent again.';

ALTER TABLE outbox_dlq ADD COLUMN is_erased boolean NOT NULL DEFAULT false,
    DROP CONSTRAINT outbox_dlq_body,
    ADD CONSTRAINT outbox_dlq_body CHECK (body IS NOT NULL OR reason = 'row_missing' OR is_erased);
COMMENT ON COLUMN outbox_dlq.is_erased IS 'A purge has removed body.';
COMMENT ON COLUMN outbox_dlq.body IS 'The exact bytes; NULL only where they were lost (row_missing) or erased.';

-- Release 0.4.0 reads every row of outbox_jobs, and fails on a kind that it does not know.
CREATE TABLE outbox_purges (
    job_id              uuid PRIMARY KEY DEFAULT gen_random_uuid(),
    endpoint_id         uuid NOT NULL,
    state               text NOT NULL DEFAULT 'running' CHECK (state IN ('running', 'done', 'cancelled', 'failed')),
    phase               text NOT NULL DEFAULT 'responses' CHECK (phase IN ('responses', 'dead_letters', 'payloads', 'unsent_payloads')),
    after_key           text NOT NULL DEFAULT '',
    after_seq           bigint NOT NULL DEFAULT 0,
    after_at            timestamptz,
    transactions_before bigint NOT NULL DEFAULT pg_current_xact_id()::text::bigint,
    items_total         bigint NOT NULL CHECK (items_total >= 0),
    items_done          bigint NOT NULL DEFAULT 0 CHECK (items_done >= 0),
    items_shared        bigint NOT NULL DEFAULT 0 CHECK (items_shared >= 0),
    items_needed        bigint NOT NULL DEFAULT 0 CHECK (items_needed >= 0),
    waiting_for         text,
    next_at             timestamptz NOT NULL DEFAULT clock_timestamp(),
    failures            integer NOT NULL DEFAULT 0 CHECK (failures >= 0),
    last_error          text,
    worked_by           text,
    created_at          timestamptz NOT NULL DEFAULT clock_timestamp(),
    updated_at          timestamptz NOT NULL DEFAULT clock_timestamp(),
    ended_at            timestamptz,
    CONSTRAINT outbox_purges_ended CHECK ((ended_at IS NULL) = (state = 'running'))
);
CREATE INDEX outbox_purges_by_endpoint ON outbox_purges (endpoint_id);
CREATE INDEX outbox_purges_running ON outbox_purges (next_at) WHERE state = 'running';
CREATE UNIQUE INDEX outbox_purges_one_unfinished ON outbox_purges (endpoint_id) WHERE state <> 'done';
COMMENT ON TABLE outbox_purges IS 'Jobs that erase the history of a removed endpoint step by step. Finished ones are kept.';
COMMENT ON COLUMN outbox_purges.job_id IS 'The job id.';
COMMENT ON COLUMN outbox_purges.endpoint_id IS 'The removed endpoint.';
COMMENT ON COLUMN outbox_purges.state IS 'As in outbox_jobs.';
COMMENT ON COLUMN outbox_purges.phase IS 'What it is erasing: responses, dead_letters, payloads, and then unsent_payloads.';
COMMENT ON COLUMN outbox_purges.after_key IS 'Cursor of responses and payloads: the ordering key of the lane.';
COMMENT ON COLUMN outbox_purges.after_seq IS 'Cursor of responses and payloads: the position in that lane.';
COMMENT ON COLUMN outbox_purges.after_at IS 'Cursor of the other phases: the time of the last failure or event.';
COMMENT ON COLUMN outbox_purges.transactions_before IS 'Transactions with lower ids may still commit events for the endpoint.';
COMMENT ON COLUMN outbox_purges.items_total IS 'An estimate of the number of payloads. Exact once the job is done.';
COMMENT ON COLUMN outbox_purges.items_done IS 'The number of payloads erased.';
COMMENT ON COLUMN outbox_purges.items_shared IS 'The number of payloads kept because an endpoint of another owner has them.';
COMMENT ON COLUMN outbox_purges.items_needed IS 'The number of payloads kept because another endpoint waits for them.';
COMMENT ON COLUMN outbox_purges.waiting_for IS 'Why the last step could do nothing. NULL if it has advanced.';
COMMENT ON COLUMN outbox_purges.next_at IS 'When the next step is due.';
COMMENT ON COLUMN outbox_purges.failures IS 'Consecutive failures of the current step.';
COMMENT ON COLUMN outbox_purges.last_error IS 'The error of the last failure.';
COMMENT ON COLUMN outbox_purges.worked_by IS 'The host and process that ran the last step, for display.';
COMMENT ON COLUMN outbox_purges.created_at IS 'When the job was created.';
COMMENT ON COLUMN outbox_purges.updated_at IS 'When its last step was done.';
COMMENT ON COLUMN outbox_purges.ended_at IS 'When it ended.';

-- The default is set separately, so that existing rows do not get the role of this migration.
ALTER TABLE outbox_workers ADD COLUMN role text;
ALTER TABLE outbox_workers ALTER COLUMN role SET DEFAULT current_user;
COMMENT ON COLUMN outbox_workers.role IS 'The database role of the process. NULL if it started before this column existed.';

ALTER TABLE outbox_retention ADD COLUMN partitions_checked_at timestamptz;
COMMENT ON COLUMN outbox_retention.partitions_checked_at IS 'When a process that runs no worker, and can create partitions, last checked them.';
