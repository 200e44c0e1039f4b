-- Lists the repositories for which a connection's webhook is silent.
--
-- $1  The connection.
-- $2  This many unreported changes are a silence.
--
-- Returns their names, in order.
WITH counted AS (
    SELECT r.name, count(*) AS changes, count(*) FILTER (WHERE u.found_at > f.last_hook_at) AS since_last_hook
      FROM forge_unreported_changes AS u
      JOIN remotes AS m USING (connection_id, upstream_id)
      JOIN forges AS f USING (connection_id)
      JOIN repositories AS r USING (repository_id)
     WHERE connection_id = $1 AND m.stopped IS NULL
       -- A change counts after one poll interval, between 10 and 60 seconds, because its webhook may be in flight.
       AND u.found_at < now() - make_interval(secs => least(greatest(f.interval_s, 10), 60))
     GROUP BY r.name)
SELECT name FROM counted
 -- The repository has enough changes alone, or together with others since the connection's last webhook.
 WHERE changes >= $2 OR (since_last_hook > 0 AND (SELECT sum(since_last_hook)::bigint FROM counted) >= $2)
 ORDER BY name
