-- A build that hung opened no alert unless its endpoint had a deadline for the result. Every endpoint that expects a
-- status now gets one. Release 0.11.0 applies it too.
--
-- The default is an hour, counted from the deadline for the first status if that is as long. An endpoint gets twice the
-- time of its longest stored build if that is more, in whole hours. A manifest must then name that value once.
-- A build of over six hours has probably hung until somebody ran it again, so it counts only if such builds are typical.

WITH finished AS (
    -- A build that only a later commit has finished may have hung. Builds from before 0.5.0 have no progressed_at.
    SELECT b.endpoint_id, extract(epoch FROM coalesce(b.progressed_at, (
               SELECT max(s.created_at) FROM commit_statuses AS s
                WHERE s.repository_id = b.repository_id AND s.sha = b.commit_sha)) - b.counted_from) AS duration_s
      FROM expected_builds AS b
     WHERE b.state = 'finished' AND coalesce(b.decided_by, b.commit_sha) = b.commit_sha
), longest AS (
    SELECT endpoint_id, greatest(max(duration_s) FILTER (WHERE duration_s <= 6 * 3600),
                                 percentile_disc(0.5) WITHIN GROUP (ORDER BY duration_s)) AS duration_s
      FROM finished GROUP BY endpoint_id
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
-- The builds that are already past the new deadline must not page now. A recent one may still pass, so its deadline restarts.
UPDATE expected_builds AS b
   SET state = CASE WHEN b.counted_from > now() - interval '6 hours' THEN b.state ELSE 'dismissed' END,
       counted_from = CASE WHEN b.counted_from > now() - interval '6 hours' THEN now() ELSE b.counted_from END
  FROM chosen AS c
 WHERE c.endpoint_id = b.endpoint_id AND b.state = 'running'
   AND b.counted_from + c.deadline_s * interval '1 second' <= now();
