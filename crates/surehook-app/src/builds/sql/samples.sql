-- Lists the repositories in an endpoint's scopes, most recently active first and archived ones last, without stopped
-- mirrors. `total` is their number before the limit.
--
-- $1  The scopes, for {MATCHES}.
-- $2  The most rows to return.
-- $3  The only repository to list, or NULL.
--
-- {MATCHES}  Defines `matches`, the repositories in each scope. See ../../endpoints/sql/scopes_matches.sql.

WITH {MATCHES}
SELECT repository_id, r.name, m.url IS NOT NULL AS is_followed, coalesce(m.paused, false) AS is_paused,
       m.connection_id, m.upstream_id, m.web_url, i.default_branch, coalesce(i.is_archived, false) AS is_archived,
       coalesce(NOT m.is_cloned OR greatest(m.last_success_at, f.last_success_at) < now() - interval '5 minutes',
                false) AS is_outdated,
       greatest(r.last_pushed_at, h.activity_at) AS active_at, count(*) OVER () AS total
  FROM repositories AS r
  LEFT JOIN remotes AS m USING (repository_id)
  LEFT JOIN remote_hints AS h USING (repository_id)
  LEFT JOIN forge_identities AS i USING (repository_id)
  -- A mirror is current as of its last poll, or as of the last listing if that would have shown a later push.
  LEFT JOIN forges AS f
    ON f.connection_id = m.connection_id AND h.changed_at IS NULL AND h.blind_until < m.last_success_at
 WHERE repository_id IN (SELECT repository_id FROM matches) AND m.stopped IS NULL
   AND ($3::uuid IS NULL OR repository_id = $3)
 ORDER BY is_archived, active_at DESC NULLS LAST, r.name LIMIT $2
