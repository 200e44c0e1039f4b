-- Stores the times of last activity from a listing, and marks the repositories whose time has changed.
--
-- $1  The connection.
-- $2  The ids of the repositories in the forge.
-- $3  Their times of last activity, in the same order.
-- $4  The blind period in seconds: for how long after such a time a push may leave it unchanged.
-- $5  The start of the previous listing, by the forge's clock.
-- $6  The same, by the database's clock.
INSERT INTO remote_hints AS h (repository_id, activity_at, blind_until, changed_at)
SELECT m.repository_id, n.activity_at, n.activity_at + make_interval(secs => $4),
       -- A first hint is a change if it is newer than the last poll, as after an upgrade.
       CASE WHEN m.is_cloned AND n.activity_at > m.last_success_at - interval '1 minute' THEN now() END
  FROM unnest($2::bigint[], $3::timestamptz[]) AS n (upstream_id, activity_at)
  JOIN remotes AS m ON m.connection_id = $1 AND m.upstream_id = n.upstream_id
 -- Unchanged hints are not written, so every conflict below is a change.
 WHERE NOT EXISTS (SELECT FROM remote_hints AS known
                    WHERE known.repository_id = m.repository_id AND known.activity_at = n.activity_at)
 -- Rows are locked in a fixed order.
 ORDER BY m.repository_id
    ON CONFLICT (repository_id) DO UPDATE
   SET activity_at = excluded.activity_at, blind_until = excluded.blind_until, has_changed = true, changed_at = now(),
       -- A change that still awaits its poll keeps the earlier time. Otherwise the previous listing counts, unless it
       -- was in the blind period.
       unchanged_at = CASE WHEN h.changed_at IS NOT NULL THEN h.unchanged_at
                           WHEN h.blind_until <= $5 THEN $6::timestamptz END
