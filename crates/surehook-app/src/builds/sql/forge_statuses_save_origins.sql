-- Sets the origin of every stored state of these runs. An unchanged origin is not written.
--
-- $1         The repository.
-- $2 to $16  Parallel arrays with one element for each run, and the columns of `n`.

INSERT INTO status_origins AS o (status_id, source, suite_id, run_id, branch, started_at, trigger, is_release,
                                 is_from_base, start_failure, event, path, parent_run_id, caveat, unstarted_jobs)
SELECT DISTINCT ON (s.status_id) s.status_id, n.source, n.suite_id, n.run_id, n.branch, n.started_at,
       CASE n.trigger WHEN 'release' THEN 'manual' ELSE n.trigger END, n.trigger IS NOT DISTINCT FROM 'release',
       n.is_from_base, n.start_failure, n.event, n.path, n.parent_run_id, n.caveat, nullif(n.unstarted_jobs, '[]')
  FROM unnest($2::text[], $3::text[], $4::text[], $5::bigint[], $6::bigint[], $7::text[], $8::timestamptz[], $9::text[],
              $10::boolean[], $11::text[], $12::text[], $13::text[], $14::bigint[], $15::text[], $16::text[])
       AS n (sha, context, source, suite_id, run_id, branch, started_at, trigger, is_from_base, start_failure, event,
             path, parent_run_id, caveat, unstarted_jobs)
  -- `forge_key` begins with the id of the run.
  JOIN commit_statuses AS s
    ON s.repository_id = $1 AND s.sha = n.sha AND s.context = n.context
   AND split_part(s.forge_key, ' ', 1) = n.run_id::text
 ORDER BY s.status_id
    ON CONFLICT (status_id) DO UPDATE
   SET source = excluded.source, suite_id = excluded.suite_id, branch = excluded.branch, trigger = excluded.trigger,
       is_release = excluded.is_release, is_from_base = excluded.is_from_base, start_failure = excluded.start_failure,
       event = excluded.event, path = excluded.path, parent_run_id = excluded.parent_run_id, caveat = excluded.caveat,
       unstarted_jobs = excluded.unstarted_jobs
 WHERE (o.source, o.suite_id, o.branch, o.trigger, o.is_release, o.is_from_base, o.start_failure, o.event, o.path,
        o.parent_run_id, o.caveat, o.unstarted_jobs)
       IS DISTINCT FROM (excluded.source, excluded.suite_id, excluded.branch, excluded.trigger, excluded.is_release,
                         excluded.is_from_base, excluded.start_failure, excluded.event, excluded.path,
                         excluded.parent_run_id, excluded.caveat, excluded.unstarted_jobs)
