-- Lists the mirrors of connections by name, including those that are no longer polled.
--
-- $1  The connections.
--
-- Returns the fields of `Member`. `f.last_success_at` is the start of the connection's last successful listing.
SELECT repository_id, m.connection_id, m.upstream_id, r.name, m.url, m.web_url, m.ssh_url, m.stopped,
       -- A webhook's report of a removal holds until a listing that started five minutes later has succeeded.
       coalesce(m.removal_hook_at + interval '5 minutes' > f.last_success_at, false) AS is_removed,
       -- It has only just stopped, so the webhook about its removal may still arrive.
       coalesce(m.stopped_at > now() - interval '1 minute', false) AND f.last_hook_at IS NOT NULL AS awaits_hook,
       NOT (m.is_cloned OR m.paused OR m.failures > 0) AS is_pending, m.next_poll_at,
       CASE WHEN NOT (m.is_cloned OR m.paused)
            THEN (SELECT i.size_bytes FROM forge_identities AS i WHERE i.repository_id = m.repository_id)
            END AS unfetched_bytes,
       -- Missing refs have an alert of their own.
       CASE WHEN m.problem <> 'refs_missing' AND NOT m.paused THEN m.last_error END AS last_error, m.last_error_cause,
       -- A listing has succeeded since the first failure, so the forge as a whole is not at fault.
       coalesce(m.failure_persists AND m.failing_since < f.last_success_at, false) AS failure_persists
  FROM forges AS f, remotes AS m
  JOIN repositories AS r USING (repository_id)
 WHERE r.state IN ('active', 'unavailable', 'held')
   AND f.connection_id = m.connection_id AND m.connection_id = ANY ($1)
 ORDER BY r.name
