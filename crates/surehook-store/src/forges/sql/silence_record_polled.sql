-- Records the changes that a poll has found, and that a webhook should have reported.
--
-- $1  The mirror.
-- $2  The topics of the changes. Each gets a row if the webhook has reported that topic before.
-- $3  Nothing is added once the repository has this many rows.
-- {UNCHANGED_AT}  The last time at which the remote was known to lack the changes, from hints.rs.
INSERT INTO forge_unreported_changes (connection_id, upstream_id, found_at)
SELECT connection_id, m.upstream_id,
       -- A slow sweep can find a change that preceded the connection's last webhook. It is dated back, so that it is no
       -- evidence that the webhook has gone silent since.
       CASE WHEN m.unchanged_at < least(c.last_hook_at, now() - interval '10 minutes')
            THEN m.unchanged_at ELSE now() END
  FROM (SELECT m.repository_id, m.connection_id, m.upstream_id, m.signals, m.failures, {UNCHANGED_AT} AS unchanged_at
          FROM remotes AS m) AS m
       JOIN forge_listeners AS l USING (connection_id) JOIN forges AS c USING (connection_id),
       unnest($2::text[]) AS topic
 -- A signal may be the change's webhook, and a failed poll may have consumed such a signal.
 WHERE m.repository_id = $1 AND m.signals = 0 AND m.failures = 0 AND topic = ANY (l.topics)
   -- A server has accepted webhooks for the whole period in which the change can have happened.
   AND l.listening_since < m.unchanged_at AND l.listening_until > now() - interval '30 seconds'
   AND (SELECT count(*) FROM forge_unreported_changes AS u
         WHERE u.connection_id = m.connection_id AND u.upstream_id = m.upstream_id) < $3
