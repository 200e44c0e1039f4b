-- Records for every connection that a server accepts webhooks now.
--
-- $1  Whether the server knows of an interruption. More than 30 seconds without this statement also count as one.
WITH discarded AS (
    -- The webhook of a change during the interruption, or just before it, may have been refused. That change is no
    -- evidence of a silence.
    DELETE FROM forge_unreported_changes AS u USING forge_listeners AS l
     WHERE u.connection_id = l.connection_id AND ($1 OR l.listening_until < now() - interval '30 seconds')
       AND u.found_at > l.listening_until - interval '10 seconds')
INSERT INTO forge_listeners AS l (connection_id, listening_until)
-- All servers lock the rows in the same order.
SELECT connection_id, now() FROM forges ORDER BY connection_id
    ON CONFLICT (connection_id) DO UPDATE
   SET listening_until = now(),
       listening_since = CASE WHEN $1 OR l.listening_until < now() - interval '30 seconds'
                              THEN now() ELSE l.listening_since END
