-- Keeps a finding of a check, unless the endpoint has an expected build of that head. Idempotent.
--
-- $1, $2, $3  The endpoint, the repository, and the number of the pull request or 0.
-- $4 to $14   The other columns, in the order of the INSERT. $14 is true for a head whose deadline has not passed.
-- $15         The time of its pending status, or NULL.

INSERT INTO unbuilt_heads AS h (endpoint_id, repository_id, pull_request, ref, head_sha, commit_sha, title, author, url,
                                is_from_fork, usual_context, has_usual_ci, pushed_at, may_alert, state, started_at)
SELECT $1::uuid, $2::uuid, $3::bigint, $4::bytea, $5::text, $6::text, $7::text, $8::text, $9::text, $10::boolean,
       $11::text, $12::boolean, least($13::timestamptz, now()), $14::boolean,
       CASE WHEN $14 THEN 'expected' ELSE 'missing' END, $15::timestamptz
 WHERE NOT EXISTS (SELECT FROM expected_builds
                    WHERE repository_id = $2 AND endpoint_id = $1 AND ref = $4 AND commit_sha = $5 AND after_sha <> '')
    ON CONFLICT (endpoint_id, repository_id, pull_request) DO UPDATE
   SET head_id = excluded.head_id, ref = excluded.ref, head_sha = excluded.head_sha, commit_sha = excluded.commit_sha,
       title = excluded.title, author = excluded.author, url = excluded.url, usual_context = excluded.usual_context,
       has_usual_ci = excluded.has_usual_ci, pushed_at = excluded.pushed_at, may_alert = excluded.may_alert,
       state = excluded.state, started_at = excluded.started_at, deciding_status_id = NULL, ending = NULL,
       checked_at = excluded.checked_at
 WHERE CASE
       -- Another check must not end an alert or postpone it.
       WHEN h.state IN ('expected', 'running', 'missing') AND h.may_alert THEN false
       -- The same commit stays dismissed if an operator has done that, and does not become recent again.
       WHEN h.commit_sha = excluded.commit_sha THEN h.state = 'finished' OR h.ending IS NOT NULL
       ELSE true END
