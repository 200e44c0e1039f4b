-- After a restore, a repository's lanes wait for its capture, and the pushes that it outdates become dead letters.

ALTER TABLE outbox_lanes ADD COLUMN parked_for text, ADD COLUMN parked_seq bigint;
CREATE INDEX outbox_lanes_parked ON outbox_lanes (parked_for) WHERE parked_for IS NOT NULL;

COMMENT ON COLUMN outbox_lanes.parked_for IS 'After a restore: the aggregate whose lost events the lane waits for. Its ready_at is infinity meanwhile.';
COMMENT ON COLUMN outbox_lanes.parked_seq IS 'While it is parked: the deliveries up to this number were pending in the backup.';

-- The stored dead letters satisfy the narrower constraint, so they need not be read.
ALTER TABLE outbox_dlq DROP CONSTRAINT outbox_dlq_reason_check, ADD CONSTRAINT outbox_dlq_reason_check
    CHECK (reason IN ('max_attempts', 'max_unanswered', 'max_age', 'row_missing', 'crashed_worker', 'outdated')) NOT VALID;
ALTER TABLE outbox_jobs DROP CONSTRAINT outbox_jobs_reason_check, ADD CONSTRAINT outbox_jobs_reason_check
    CHECK (reason IN ('max_attempts', 'max_unanswered', 'max_age', 'row_missing', 'crashed_worker', 'outdated'));
