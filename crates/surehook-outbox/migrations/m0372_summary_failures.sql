-- Retention recognized a failed summary by the start of its error. A failure that continues is found again by the next run.
ALTER TABLE outbox_retention ADD COLUMN has_summary_failed boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN outbox_retention.has_summary_failed IS
    'Whether the last run failed to summarize expired history. While such runs follow each other, failed_at keeps the time of the first. Releases up to 0.12.0 do not set it.';
