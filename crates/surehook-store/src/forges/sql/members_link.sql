-- Makes a repository the mirror of a forge's repository, with a copy of the connection's settings.
--
-- $1  The repository.
-- $2  The connection.
-- $3  The id of the repository in the forge.
-- $4  Its clone URL.
-- $5  Its web URL.
-- $6  Its SSH URL.
-- $7  JSON that decides which refs the first fetch sends. NULL: the mirror continues from its cursors.
INSERT INTO remotes AS m (repository_id, connection_id, upstream_id, url, web_url, ssh_url, first_fetch, is_cloned,
                          ca_certificates, allow_private, interval_s, paused)
SELECT $1, connection_id, $3, $4, $5, $6, $7::text::jsonb, $7::text IS NULL,
       ca_certificates, allow_private, interval_s, paused
  FROM forges
 WHERE connection_id = $2
    -- An existing remote loses its own settings and its failures, and is polled at once.
    ON CONFLICT (repository_id) DO UPDATE
   SET connection_id = $2, upstream_id = $3, url = $4, web_url = $5, ssh_url = $6,
       username = NULL, known_hosts = NULL,
       -- A first fetch that is still pending remains so.
       first_fetch = coalesce(excluded.first_fetch, m.first_fetch), is_cloned = m.is_cloned AND excluded.is_cloned,
       ca_certificates = excluded.ca_certificates, allow_private = excluded.allow_private,
       interval_s = excluded.interval_s, paused = excluded.paused,
       stopped = NULL, removal_hook_at = NULL, next_poll_at = now(), signals = m.signals + 1,
       failures = 0, failing_since = NULL, failure_persists = false, problem = NULL, last_error = NULL
