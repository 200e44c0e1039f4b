-- Counts the dead letters among the deliveries that a job has queued.
--
-- $1  The job, which is a replay or a backfill.
--
-- A delivery does not name its job, so the job's filter and times select them. Another replay that runs at the same time
-- with an overlapping filter can add to the count, up to the job's own items.
SELECT (SELECT count(*)
          FROM (SELECT FROM outbox_dlq AS q
                 WHERE q.state = 'dead' AND q.failed_at >= j.created_at AND q.event_created_at < j.created_at
                   AND q.queued_at <= coalesce(j.ended_at, 'infinity')
                   -- A dead letter that blocks its lane is replayed in place, and keeps its earlier `queued_at`.
                   AND CASE j.kind WHEN 'replay' THEN q.replays > 0 ELSE q.queued_at >= j.created_at END
                   AND (j.endpoint_id IS NULL OR q.endpoint_id = j.endpoint_id)
                   AND (j.aggregate_id IS NULL OR q.aggregate_id = j.aggregate_id)
                 LIMIT j.items_done) AS failed)
  FROM outbox_jobs AS j WHERE j.job_id = $1
