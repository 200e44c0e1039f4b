-- The trigger named the modes of deploy hooks, so a new mode would have kept its deployments after its removal. It now
-- runs for every removal. Another endpoint has no deployments, unless it was a deploy hook before.
CREATE OR REPLACE TRIGGER endpoints_restart_deployments AFTER UPDATE OF send, state ON endpoints FOR EACH ROW
    WHEN (NEW.send <> OLD.send OR NEW.state = 'removed')
    EXECUTE FUNCTION surehook_restart_deployments();
