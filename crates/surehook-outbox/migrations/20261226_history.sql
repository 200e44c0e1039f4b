-- Adds statistics, and the causes and list indexes of dead letters. Rewrites every row of outbox_dlq, which is locked
-- against reads and writes until the migration commits.

ALTER TABLE outbox_dlq ADD COLUMN cause text NOT NULL DEFAULT 'other', ADD COLUMN queued_at timestamptz;
COMMENT ON COLUMN outbox_dlq.cause IS 'The class of the last failure, such as http_500, timeout or dns. Set by a trigger.';
COMMENT ON COLUMN outbox_dlq.queued_at IS 'The created_at of the failed row of outbox_deliveries. Set by a trigger.';

CREATE FUNCTION outbox_describe_dead_letter() RETURNS trigger LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off AS $$
BEGIN
    -- The phrases include those that earlier releases recorded.
    NEW.cause := CASE
        WHEN NEW.reason IN ('row_missing', 'crashed_worker') THEN NEW.reason
        WHEN NEW.last_status_code IS NOT NULL THEN 'http_' || NEW.last_status_code
        WHEN NEW.headers ? ':error' THEN 'not_sent'
        WHEN NEW.last_error ~ 'not a public address' THEN 'private_address'
        WHEN NEW.last_error ~ 'no (response|answer) within' THEN 'timeout'
        WHEN NEW.last_error ~ 'cannot resolve|looked up|has no address' THEN 'dns'
        WHEN NEW.last_error ~ 'certificate' THEN 'certificate'
        WHEN NEW.last_error ~ 'connect|os error|not read within' THEN 'unreachable'
        ELSE 'other' END;
    NEW.queued_at := (SELECT d.created_at FROM outbox_deliveries AS d WHERE d.lane_id = NEW.lane_id AND d.seq = NEW.seq LIMIT 1);
    RETURN NEW;
END $$;
COMMENT ON FUNCTION outbox_describe_dead_letter IS 'Sets the derived columns of outbox_dlq, also in rows that older workers write.';
CREATE TRIGGER outbox_dlq_describe BEFORE INSERT OR UPDATE OF failed_at, reason, last_status_code, last_error ON outbox_dlq
    FOR EACH ROW EXECUTE FUNCTION outbox_describe_dead_letter();
UPDATE outbox_dlq SET failed_at = failed_at;

CREATE INDEX outbox_dlq_by_time ON outbox_dlq (failed_at);
CREATE INDEX outbox_dlq_by_state ON outbox_dlq (state, failed_at) WHERE state <> 'dead';
CREATE INDEX outbox_dlq_by_endpoint ON outbox_dlq (endpoint_id, failed_at);
CREATE INDEX outbox_dlq_by_aggregate ON outbox_dlq (aggregate_id, failed_at);
CREATE INDEX outbox_dlq_by_reason ON outbox_dlq (reason, failed_at);
CREATE INDEX outbox_dlq_by_cause ON outbox_dlq (cause, endpoint_id, failed_at);
CREATE INDEX outbox_dlq_by_queue_time ON outbox_dlq (queued_at, endpoint_id) WHERE state = 'dead';
-- Equal keys are stored once, so counting reads about one page per 1,000 dead letters.
CREATE INDEX outbox_dlq_counts ON outbox_dlq (endpoint_id, cause) WHERE state = 'dead';

ALTER TABLE outbox_jobs ADD COLUMN cause text, ADD COLUMN cause_checked_id uuid,
    ADD CONSTRAINT outbox_jobs_cause_needs_newer_worker CHECK (cause IS NULL OR cause_checked_id IS NOT DISTINCT FROM after_delivery_id);
COMMENT ON COLUMN outbox_jobs.cause IS 'Only dead letters with this cause; NULL: any.';
COMMENT ON COLUMN outbox_jobs.cause_checked_id IS 'A copy of after_delivery_id. An older worker, which would ignore cause, does not set it, so its step is rolled back.';

CREATE TABLE outbox_statistics (
    bucket_s integer NOT NULL CHECK (bucket_s > 0),
    endpoint_id uuid NOT NULL,
    starts_at timestamptz NOT NULL,
    counts jsonb NOT NULL DEFAULT '{}' CHECK (jsonb_typeof(counts) = 'object'),
    backlog bigint CHECK (backlog >= 0),
    PRIMARY KEY (bucket_s, endpoint_id, starts_at)
) WITH (fillfactor = 70);
CREATE INDEX outbox_statistics_by_age ON outbox_statistics (bucket_s, starts_at);
COMMENT ON TABLE outbox_statistics IS 'Attempts and backlog per time bucket, rolled up in the background.';
COMMENT ON COLUMN outbox_statistics.bucket_s IS 'The length of the bucket, in seconds.';
COMMENT ON COLUMN outbox_statistics.endpoint_id IS 'The endpoint, or all zeros for the total.';
COMMENT ON COLUMN outbox_statistics.starts_at IS 'The start of the bucket.';
COMMENT ON COLUMN outbox_statistics.counts IS 'Attempts by outcome (delivered, failed_attempts, dead) and by rounded duration in milliseconds.';
COMMENT ON COLUMN outbox_statistics.backlog IS 'The highest sampled number of pending deliveries. NULL: no sample.';

CREATE TABLE outbox_statistics_progress (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    counted_until timestamptz NOT NULL
);
COMMENT ON TABLE outbox_statistics_progress IS 'The cursor of the roll-up. Empty before its first run.';
COMMENT ON COLUMN outbox_statistics_progress.singleton IS 'Limits the table to one row.';
COMMENT ON COLUMN outbox_statistics_progress.counted_until IS 'Attempts that were recorded before this time are in outbox_statistics.';
