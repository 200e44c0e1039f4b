-- A server sleeps until its next poll is due, so every write that brings a poll closer must notify it. Triggers also
-- cover the writes of commands, of other servers and of release 0.3.0.

CREATE FUNCTION surehook_notify_schedule() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    NOTIFY surehook_schedule;
    RETURN NULL;
END $$;
COMMENT ON FUNCTION surehook_notify_schedule IS 'Wakes the tasks that sleep until a stored time. Internal.';

CREATE TRIGGER remotes_added AFTER INSERT ON remotes FOR EACH ROW EXECUTE FUNCTION surehook_notify_schedule();
CREATE TRIGGER remotes_due_earlier AFTER UPDATE ON remotes FOR EACH ROW
    WHEN (NEW.signals > OLD.signals OR NEW.next_poll_at < OLD.next_poll_at OR NEW.last_poll_at < OLD.last_poll_at
          OR NEW.failures < OLD.failures OR (OLD.paused AND NOT NEW.paused))
    EXECUTE FUNCTION surehook_notify_schedule();
CREATE TRIGGER repositories_moved AFTER UPDATE OF state, storage_id ON repositories FOR EACH ROW
    WHEN (NEW.state <> OLD.state OR NEW.storage_id IS DISTINCT FROM OLD.storage_id)
    EXECUTE FUNCTION surehook_notify_schedule();

-- A server that has the only storage does not look for mirrors to adopt, or for storages to retire.
CREATE TRIGGER storages_added AFTER INSERT ON storages FOR EACH ROW EXECUTE FUNCTION surehook_notify_schedule();
CREATE TRIGGER storages_forgotten AFTER UPDATE OF forgotten_at ON storages FOR EACH ROW
    WHEN (NEW.forgotten_at IS NOT NULL) EXECUTE FUNCTION surehook_notify_schedule();

ALTER TABLE forge_pushers ADD COLUMN identified_before bytea;
COMMENT ON COLUMN forge_pushers.identified_before IS
    'The previous object id, empty for a creation. Null unless the webhook had the name and creation time of the mirror.';
