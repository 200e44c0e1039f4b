-- Whoever was told of the beginning of an alert is told of its end, also if its kind was muted meanwhile; and the other way round.
ALTER TABLE alerts DROP CONSTRAINT alerts_told_check;
ALTER TABLE alerts ADD CONSTRAINT alerts_told_check CHECK (told IN ('open', 'resolved', 'muted'));
COMMENT ON COLUMN alerts.told IS 'What the endpoints for alerts were told of it last, by an event in the same transaction; muted: nothing, and they never will be. NULL: nothing yet.';
