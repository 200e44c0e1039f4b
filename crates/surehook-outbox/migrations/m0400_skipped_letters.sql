-- A dead letter stays unresolved when an operator skips it or its replay, so nothing kept a customer from sending it.

ALTER TABLE outbox_dlq ADD COLUMN replays_at_skip integer;
COMMENT ON COLUMN outbox_dlq.replays_at_skip IS 'The value of replays when an operator last skipped it or its replay. While the two are equal, the endpoint''s owner cannot send it.';
