-- Makes polls due after a listing: of the repositories that have changed, and of some whose pushes it cannot show.
--
-- $1  The connection.
-- $2  The start of the previous listing, by the forge's clock.
-- $3  Whether the connection has ever received a webhook.
-- $4  The blind period in seconds: for how long after a time of last activity a push may leave it unchanged.
-- $5  The most repositories to recheck because they are in that period.
WITH waiting AS (
    SELECT repository_id, m.last_poll_at, m.last_hook_at, h.changed_at, h.blind_until, h.has_changed
      FROM remotes AS m JOIN remote_hints AS h USING (repository_id)
     WHERE m.connection_id = $1 AND NOT m.paused AND m.next_poll_at > now()
       -- A failing poll keeps its backoff.
       AND (m.failures = 0 OR m.problem = 'refs_missing')
), chosen AS (
    SELECT repository_id FROM waiting WHERE changed_at IS NOT NULL
     UNION
    -- The rechecks. A repository with a recent webhook needs none. If the connection receives webhooks, neither does
    -- one whose hint has never changed.
    (SELECT repository_id FROM waiting
      WHERE blind_until > $2 AND (has_changed OR NOT $3)
        AND coalesce(last_hook_at < now() - make_interval(secs => $4), true)
      ORDER BY has_changed DESC, last_poll_at LIMIT $5))
UPDATE remotes SET next_poll_at = now()
 -- The arrays let both steps look up their rows by primary key, without a join.
 WHERE repository_id = ANY (ARRAY(
       SELECT repository_id FROM remotes WHERE repository_id = ANY (ARRAY(SELECT repository_id FROM chosen))
          -- A skipped repository stays changed, so the next listing makes it due.
          FOR NO KEY UPDATE SKIP LOCKED))
