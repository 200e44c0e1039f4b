-- Clears the start failure of the jobs in suites that have none any more. GitLab stops listing a job once it is retried,
-- so no read would update that job's origin.
--
-- $1         The repository.
-- $2 and $3  Parallel arrays with the commit and the id of each suite.

UPDATE status_origins AS o SET start_failure = NULL
  FROM unnest($2::text[], $3::bigint[]) AS n (sha, suite_id)
  -- OFFSET 0 looks up each commit. A join could read all statuses of the repository.
 CROSS JOIN LATERAL (SELECT status_id FROM commit_statuses WHERE repository_id = $1 AND sha = n.sha OFFSET 0) AS s
 WHERE o.status_id = s.status_id AND o.suite_id = n.suite_id AND o.start_failure IS NOT NULL
