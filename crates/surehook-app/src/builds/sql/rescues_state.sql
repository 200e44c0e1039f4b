-- Returns the `RescueState` of a build, or no row if the build is unknown. A sibling `o` is a build of the same commit
-- at the same endpoint, for another ref.
--
-- $1, $2  The event and the endpoint.
-- $3      The seconds until a first status is due.

SELECT CASE WHEN b.forge_problem IS NULL AND b.evidence_read_at >= coalesce(r.last_pushed_at, b.pushed_at)
            THEN b.evidence_read_at END AS evidence_read_at,
       -- An error without a problem means that the check runs could not be read.
       b.forge_problem IS NULL AND b.forge_error IS NOT NULL
           OR m.repository_id IS NOT NULL AND m.connection_id IS NULL AS has_unread_source,
       EXISTS (SELECT FROM expected_builds AS o
                WHERE o.repository_id = b.repository_id AND o.endpoint_id = b.endpoint_id
                  AND o.commit_sha = b.commit_sha AND o.ref <> b.ref
                  AND o.state = 'expected' AND NOT o.is_sent AND o.rescued_at IS NULL
                  AND o.counted_from + $3::integer * interval '1 second' > now()) AS has_awaited_sibling,
       (SELECT min(o.rescued_at) FROM expected_builds AS o
         WHERE o.repository_id = b.repository_id AND o.endpoint_id = b.endpoint_id
           AND o.commit_sha = b.commit_sha AND o.ref <> b.ref
           AND o.rescued_at >= b.delivered_at + $3::integer * interval '1 second'
           -- The alternatives are separate because each selects a partial index: `expected_builds_open` and
           -- `expected_builds_finished_by_commit`.
           AND (o.state IN ('expected', 'running') OR o.state = 'finished')) AS sibling_rescued_at,
       m.last_success_at AS fetched_at, coalesce(m.signals = 0 AND m.failures = 0, false) AS can_request_poll
  FROM expected_builds AS b JOIN repositories AS r USING (repository_id) LEFT JOIN remotes AS m USING (repository_id)
 WHERE event_id = $1 AND endpoint_id = $2
