-- Sums the estimated sizes of the first fetches that come before that of one repository, in the same connection.
--
-- $1  The repository.
-- $2  The bytes that the disk can spare. A larger repository cannot use them, and is left out.
-- $3  The cause of a wait for disk space. A fetch that fails for another cause is left out.
SELECT coalesce(sum(needed.bytes), 0)::bigint
  FROM remotes AS m
  JOIN repositories AS r USING (repository_id)
  LEFT JOIN forge_identities AS i USING (repository_id),
       LATERAL (SELECT greatest(i.size_bytes, (m.first_fetch ->> 'needed_bytes')::bigint) AS bytes) AS needed
 WHERE m.connection_id = (SELECT connection_id FROM remotes WHERE repository_id = $1)
   -- A listing registers the most active repository first.
   AND r.created_at < (SELECT created_at FROM repositories WHERE repository_id = $1)
   AND r.state IN ('active', 'unavailable', 'held') AND NOT m.is_cloned AND NOT m.paused
   AND needed.bytes < $2::bigint AND (m.failures = 0 OR m.last_error_cause = $3::text)
