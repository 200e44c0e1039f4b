-- Counts the missing builds by endpoint, repository, class of refs, and whether they have started. The rows are ordered
-- by endpoint, and then newest first.
--
-- $1  The endpoints.
-- $2  For each, whether it has no deadline for a result.
--
-- {MISSING_BUILDS}  The missing builds and heads. See unbuilt_heads.rs.
-- {EVENTS_MAX}      The most events to list in one row.

SELECT endpoint_id, repository_id, r.name AS repository, has_started, first_started_at, builds, event_ids,
       newest_delivered_at, ref_class,
       -- The last build that worked, before the newest missing one: it has a result, or has started and needs none. The
       -- inner `greatest` is the expression of the index `expected_builds_started`.
       greatest(
           (SELECT greatest(w.started_at, w.delivered_at) FROM expected_builds AS w
             WHERE w.repository_id = m.repository_id AND w.endpoint_id = m.endpoint_id AND w.started_at IS NOT NULL
               AND greatest(w.started_at, w.delivered_at) <= m.newest_delivered_at
               -- A status from well before the delivery does not show that the CI server works now.
               AND w.started_at > w.delivered_at - interval '1 minute'
               AND (w.state = 'finished' OR w.state = 'running' AND d.needs_no_result)
             ORDER BY 1 DESC LIMIT 1),
           CASE WHEN m.expired_build_at <= m.newest_delivered_at THEN m.expired_build_at END) AS worked_at
  FROM (SELECT endpoint_id, repository_id, started_at IS NOT NULL AS has_started, ref_class,
               count(*) AS builds, max(expired_build_at) AS expired_build_at,
               (array_agg(event_id ORDER BY delivered_at DESC, sequence DESC))[:{EVENTS_MAX}] AS event_ids,
               max(delivered_at) AS newest_delivered_at, min(started_at) AS first_started_at
          FROM {MISSING_BUILDS} AS b GROUP BY 1, 2, 3, 4) AS m
  JOIN unnest($1::uuid[], $2::boolean[]) AS d (endpoint_id, needs_no_result) USING (endpoint_id)
  JOIN repositories AS r USING (repository_id)
 ORDER BY endpoint_id, newest_delivered_at DESC, r.name
