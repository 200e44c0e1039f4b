-- Lists the heads that this server should read now, beginning with those whose deadline has passed.
--
-- $1  The server's storage.
-- $2  The endpoints that have a deadline. The next two arrays are in the same order.
-- $3  The seconds until a first status is due.
-- $4  When the endpoint was last changed.
--
-- {HEAD_COLUMNS}     The columns of a `KeptHead`, from the head `h` and its repository `r`.
-- {IS_CHECKED_HERE}  The repository `r` is in this storage, or in one without a server. See expected.rs.
-- {IS_UNFOLLOWED}    surehook has stopped following the remote `m` for good. See facts.rs.
-- {IS_SUPERSEDED}    An expected build has taken the place of `h`.
-- {WAIT_MIN_S}       Each open head adds this much to the shortest wait between two reads.
-- {WAIT_MAX_S}       And this much to the longest, which is at least five times as long.
-- {DUE_MAX}          The most rows to return.

WITH waiting AS (
    SELECT h.head_id, h.checked_at, h.state, d.due_at,
           -- The heads that can alert are not slowed down by the older ones.
           count(*) OVER (PARTITION BY h.may_alert) AS heads,
           -- A build is most likely soon after a change of the ref. New settings can end the wait for it.
           greatest(d.due_at, e.updated_at,
                    (SELECT updated_at FROM repository_refs AS f WHERE f.repository_id = h.repository_id AND f.ref = h.ref),
                    (SELECT max(created_at) FROM pull_request_changes AS c
                      WHERE c.repository_id = h.repository_id AND c.ref = encode(h.ref, 'escape') COLLATE "C"))
               AS changed_at
      FROM unbuilt_heads AS h
      JOIN unnest($2::uuid[], $3::integer[], $4::timestamptz[]) AS e (endpoint_id, within_s, updated_at)
           USING (endpoint_id),
           LATERAL (SELECT h.pushed_at + e.within_s * interval '1 second' AS due_at) AS d
     WHERE h.state IN ('expected', 'running', 'missing')
)
SELECT {HEAD_COLUMNS}, now() AS as_of, {IS_UNFOLLOWED} IS TRUE AS is_unfollowed, m.stopped IS NOT NULL AS is_stopped,
       {IS_SUPERSEDED} AS is_superseded
  FROM waiting AS w
  JOIN unbuilt_heads AS h USING (head_id)
  JOIN repositories AS r USING (repository_id)
  LEFT JOIN remotes AS m USING (repository_id)
 WHERE {IS_CHECKED_HERE} AND now() >= CASE
       WHEN w.state = 'expected' AND w.checked_at < w.due_at THEN w.due_at
       -- The wait is a sixth of the time since the last change, within its limits.
       ELSE w.checked_at + least(greatest((w.checked_at - w.changed_at) / 6, w.heads * interval '{WAIT_MIN_S} seconds'),
                                 greatest(w.heads, 5) * interval '{WAIT_MAX_S} seconds') END
 ORDER BY w.state = 'expected' DESC, w.checked_at LIMIT {DUE_MAX}
