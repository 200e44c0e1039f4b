-- Lets the queues of a forge keep their pages when they are empty, as outbox_staged_events does.
--
-- Vacuum would otherwise shrink them after each burst. A connection that plans at that moment caches a sequential scan,
-- and keeps it during the next burst.

ALTER TABLE forge_awaited_refs SET (vacuum_truncate = false);
ALTER TABLE forge_captured_updates SET (vacuum_truncate = false);
ALTER TABLE forge_waiting_events SET (vacuum_truncate = false);
