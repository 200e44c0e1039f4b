-- A build that hung opened no alert unless its endpoint had a deadline for the result. Every endpoint that expects a
-- status now gets one. Release 0.11.0 applies it too.
--
-- The default is an hour, counted from the deadline for the first status if that is as long. An endpoint gets twice the
-- time of its longest stored build if that is more, in whole hours. A manifest must then name that value once.

WITH longest AS (
    -- A build that only a later commit has finished may have hung. Builds from before 0.5.0 have no progressed_at.
    SELECT b.endpoint_id, max(extract(epoch FROM coalesce(b.progressed_at, (
               SELECT max(s.created_at) FROM commit_statuses AS s
                WHERE s.repository_id = b.repository_id AND s.sha = b.commit_sha)) - b.counted_from)) AS duration_s
      FROM expected_builds AS b
     WHERE b.state = 'finished' AND coalesce(b.decided_by, b.commit_sha) = b.commit_sha
     GROUP BY b.endpoint_id
), chosen AS (
    SELECT e.endpoint_id, d.default_s,
           least(greatest(d.default_s, ceil(2 * l.duration_s / 3600) * 3600), 604800)::integer AS deadline_s
      FROM endpoints AS e LEFT JOIN longest AS l USING (endpoint_id),
           least(3600 + CASE WHEN e.expect_within_s >= 3600 THEN e.expect_within_s ELSE 0 END, 604800) AS d (default_s)
     WHERE e.expect_status IS NOT NULL AND e.expect_result_within_s IS NULL AND e.state <> 'removed'
), changed AS (
    UPDATE endpoints AS e
       SET expect_result_within_s = c.deadline_s,
           retained_settings = e.retained_settings || CASE WHEN c.deadline_s = c.default_s THEN '{}'
                               ELSE jsonb_build_object('expect_result_within_s', c.deadline_s) END
      FROM chosen AS c WHERE c.endpoint_id = e.endpoint_id
)
-- The builds that are already past the new deadline must not page.
UPDATE expected_builds AS b SET state = 'dismissed'
  FROM chosen AS c
 WHERE c.endpoint_id = b.endpoint_id AND b.state = 'running'
   AND b.counted_from + c.deadline_s * interval '1 second' <= now();
