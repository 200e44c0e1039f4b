-- Lists the builds that can share a CI server's queue with those delivered in a period: the open ones, and those that
-- have made progress since it began.
--
-- $1      The endpoints.
-- $2, $3  The start and the end of the period.
-- $4      When the deadline check started. It has not seen the reads of a forge that ended later.
--
-- {WAIT_MAX_S}     The longest wait in a queue. The period is extended by it on both sides.
-- {ENTRIES_MAX}    The most builds to read, newest first.
-- {DURATIONS_MAX}  The number of a repository's latest builds whose median is its usual duration.

WITH recent AS MATERIALIZED (
    -- The builds of the period are read once, for the medians and for the result.
    SELECT endpoint_id, event_id, repository_id, ref, after_sha, commit_sha, sequence, pushed_at, delivered_at, state,
           started_at, progressed_at, decided_by, forge_read_at, forge_tried_at
      FROM expected_builds
     WHERE endpoint_id = ANY ($1)
       AND delivered_at BETWEEN $2::timestamptz - interval '{WAIT_MAX_S} seconds'
                            AND $3::timestamptz + interval '{WAIT_MAX_S} seconds'
     ORDER BY delivered_at DESC LIMIT {ENTRIES_MAX}
), of_endpoint AS (
    SELECT endpoint_id, percentile_disc(0.5) WITHIN GROUP (ORDER BY progressed_at - started_at) AS duration
      FROM recent WHERE state = 'finished' GROUP BY endpoint_id
)
SELECT b.endpoint_id, b.event_id, b.repository_id, b.ref, b.after_sha, b.commit_sha, b.sequence, b.pushed_at,
       b.delivered_at, b.state, b.started_at, b.progressed_at, b.decided_by,
       -- Only a running build gets a usual duration, from the index `expected_builds_durations`. A repository without
       -- finished builds takes it from the endpoint's other builds in this period.
       coalesce(CASE WHEN b.state = 'running' THEN extract(epoch FROM coalesce(
           (SELECT percentile_disc(0.5) WITHIN GROUP (ORDER BY duration)
              FROM (SELECT f.progressed_at - f.started_at AS duration FROM expected_builds AS f
                     WHERE f.repository_id = b.repository_id AND f.endpoint_id = b.endpoint_id
                       AND f.state = 'finished' AND f.progressed_at IS NOT NULL
                     ORDER BY f.progressed_at DESC LIMIT {DURATIONS_MAX}) AS durations),
           e.duration)) END, 0)::bigint AS usual_duration_s,
       -- On a forge, statuses are known up to the last scheduled or requested read. Elsewhere this is NULL.
       CASE WHEN m.connection_id IS NOT NULL THEN greatest(
           CASE WHEN b.forge_tried_at <= $4::timestamptz THEN b.forge_read_at END,
           CASE WHEN q.requested_at IS NULL AND q.changed_at <= $4 THEN q.started_at END,
           to_timestamp(0)) END AS known_until,
       coalesce(q.requested_at > now() - interval '1 minute' OR q.changed_at > $4, false) AS is_read_requested
  FROM recent AS b
  LEFT JOIN of_endpoint AS e USING (endpoint_id)
  LEFT JOIN remotes AS m ON m.repository_id = b.repository_id
  LEFT JOIN status_reads AS q ON q.repository_id = b.repository_id AND q.sha = b.commit_sha
 WHERE b.state IN ('expected', 'running', 'missing') OR b.progressed_at >= $2
