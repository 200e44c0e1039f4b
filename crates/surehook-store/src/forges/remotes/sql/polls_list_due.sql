-- Lists the remotes of a storage whose poll is due, the longest waiting first.
--
-- $1  The storage.
-- {HOST}  The host in the remote's URL.
-- {IS_HOOKED}  Whether a webhook has made the remote due, from forges/hints.rs.
-- {URGENT_RETRIES_MAX}  After more failures than this, a retry has only the priority of a regular poll.
-- {IS_POLLED}  Whether the remote is in that storage, and is not paused.
-- {DUE_AT}  When its poll is due.
-- {LISTED_MAX}  The most working, and the most failing, remotes for each connection and priority.
--
-- Returns the fields of `Due`. The priority decides which polls a connection's budget admits.
SELECT repository_id, is_failing, connection_id, priority, {HOST} AS host FROM (
    SELECT repository_id, is_failing, connection_id, priority, url, since,
           -- A remote without a connection is a group of its own, so the limit never drops it.
           row_number() OVER (PARTITION BY coalesce(connection_id, repository_id), is_failing, priority
                              ORDER BY since) AS nth
      FROM (SELECT repository_id, m.connection_id, m.url, failures > 0 AS is_failing,
                   -- A signal has no time of its own, so it counts from the last poll.
                   CASE WHEN signals > 0 THEN last_poll_at ELSE next_poll_at END AS since,
                   CASE WHEN {IS_HOOKED} THEN 'hook'
                        -- A reported push waits for this fetch, however often it has failed.
                        WHEN waiting_since IS NOT NULL THEN 'changed'
                        WHEN failures > {URGENT_RETRIES_MAX} THEN 'sweep'
                        -- A listing has shown new activity.
                        WHEN (SELECT h.changed_at FROM remote_hints AS h WHERE h.repository_id = m.repository_id)
                             IS NOT NULL THEN 'changed'
                        WHEN NOT is_cloned THEN 'first_fetch'
                        WHEN signals > 0 OR failures > 0 THEN 'changed'
                        -- An earlier fetch has found an update, which waits for its webhook.
                        WHEN EXISTS (SELECT FROM forge_awaited_refs AS a
                                      WHERE a.repository_id = m.repository_id) THEN 'changed'
                        ELSE 'sweep' END AS priority
              FROM remotes AS m
              JOIN repositories AS r USING (repository_id)
             WHERE r.state IN ('active', 'unavailable', 'held') AND {IS_POLLED}
               AND {DUE_AT} <= now()) AS due) AS m
 WHERE nth <= {LISTED_MAX}
 -- A push does not wait behind a connection's first fetches. The budget keeps its pushes from starving other polls.
 ORDER BY connection_id IS NOT NULL AND priority IN ('hook', 'changed') DESC, since
