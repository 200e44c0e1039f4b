-- Lists the jobs and purges that need an operator.
--
-- Returns the `subject` that identifies each problem, the job's id as `name`, and a sentence as `details`.

-- Failed jobs, unless their endpoint was removed.
(SELECT j.job_id::text AS subject, j.job_id::text AS name,
        format('%s job %s%s failed after %s of %s items',
               j.kind, j.job_id, ' of endpoint ' || p.name, j.items_done, j.items_total) AS details
   FROM outbox_jobs AS j LEFT JOIN endpoints AS p USING (endpoint_id)
  WHERE j.state = 'failed' AND p.state IS DISTINCT FROM 'removed' ORDER BY j.created_at LIMIT 100)
UNION ALL
-- Purges that have failed or wait for long. A paused endpoint or a dead letter is ordinary and is reported by itself,
-- so a purge may wait a week for it.
(SELECT j.job_id::text, j.job_id::text,
        format('purge job %s of %s %s', j.job_id, coalesce('endpoint ' || p.name, 'owner ' || j.owner),
               CASE WHEN j.state = 'failed' THEN 'failed'
                    WHEN j.awaited_by IS NOT NULL THEN 'began over a week ago, and waits for endpoint ' || j.awaited_by
                    ELSE 'began over an hour ago, and waits for ' || j.waiting_for END)
   FROM outbox_purges AS j LEFT JOIN endpoints AS p USING (endpoint_id)
  WHERE j.state = 'failed'
     OR j.awaited_by IS NULL AND j.waiting_for IS NOT NULL AND j.created_at < now() - interval '1 hour'
     OR j.awaited_by IS NOT NULL AND j.state = 'running' AND j.created_at < now() - interval '7 days'
  ORDER BY j.created_at LIMIT 100)
UNION ALL
-- Endpoints with held lanes whose latest backfill does not advance. A failed one is already listed above.
SELECT p.endpoint_id::text, j.job_id::text,
       format('new events for endpoint %s wait for backfill job %s, which has not advanced for 10 minutes',
              p.name, j.job_id)
  FROM endpoints AS p
 CROSS JOIN LATERAL (SELECT job_id, state, updated_at FROM outbox_jobs
                      WHERE endpoint_id = p.endpoint_id AND kind = 'backfill' ORDER BY updated_at DESC LIMIT 1) AS j
 WHERE p.endpoint_id IN (SELECT endpoint_id FROM outbox_lanes WHERE held_since IS NOT NULL)
   AND p.state <> 'removed' AND j.state <> 'failed' AND j.updated_at < now() - interval '10 minutes'
