-- The problems of a followed repository that do not fail its polls, and rate limiting by its upstream.

ALTER TABLE remotes
    ADD COLUMN hooks_rejected integer NOT NULL DEFAULT 0,
    ADD COLUMN last_hook_error text,
    ADD COLUMN set_aside text,
    ADD COLUMN rate_limited boolean NOT NULL DEFAULT false;
COMMENT ON COLUMN remotes.hooks_rejected IS 'Consecutive rejected inbound webhooks. Counting stops at the threshold of the alert.';
COMMENT ON COLUMN remotes.last_hook_error IS 'Why the last of them was rejected.';
COMMENT ON COLUMN remotes.set_aside IS 'Describes the upstream refs that the last successful poll could not store. NULL: none.';
COMMENT ON COLUMN remotes.rate_limited IS 'Whether the upstream rate-limited the last poll. Signals then wait for next_poll_at.';
