-- Records another target branch on the newest event of a pull request, and expects that event's filtered builds again.
-- It changes nothing if the stored branch is the same or unknown.
--
-- $1  The repository.
-- $2  The names that the pull request's ref can have.
-- $3  The target branch.
-- $4  Whether the builds that the CI server has declined are also expected again.

WITH moved AS (
    -- The changed paths depend on the target branch, so the head must be read again.
    UPDATE pull_request_changes SET base_branch = $3, is_retargeted = true, is_head_read = false, paths = NULL
     WHERE event_id = (SELECT event_id FROM pull_request_changes WHERE repository_id = $1 AND ref = ANY ($2)
                        ORDER BY updated_at DESC, created_at DESC LIMIT 1)
       AND base_branch <> $3
    RETURNING event_id
), reopened AS (
    DELETE FROM build_endings
     WHERE event_id = (SELECT event_id FROM moved) AND (reason = 'filtered' OR reason = 'declined' AND $4::boolean)
    RETURNING event_id, endpoint_id
)
UPDATE expected_builds AS b SET state = 'expected', counted_from = clock_timestamp()
  FROM reopened AS r WHERE b.event_id = r.event_id AND b.endpoint_id = r.endpoint_id AND b.state = 'dismissed'
