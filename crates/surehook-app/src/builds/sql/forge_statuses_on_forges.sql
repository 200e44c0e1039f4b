-- A FROM list: the builds `b` in the repositories `r` whose remotes `m` belong to a forge connection, with the limits
-- `d` of their endpoints. `t.due_at` is a build's next deadline, or NULL if it has none. `t.age` is the time from its
-- delivery to the last attempt to read the forge.
--
-- $2  The endpoints that have a deadline. The next three arrays are in the same order.
-- $3  The seconds until a first status is due.
-- $4  The seconds until a result is due, or NULL.
-- $5  When the endpoint was last changed.

expected_builds AS b JOIN repositories AS r USING (repository_id)
  JOIN remotes AS m ON m.repository_id = b.repository_id AND m.connection_id IS NOT NULL
  JOIN unnest($2::uuid[], $3::integer[], $4::integer[], $5::timestamptz[])
       AS d (endpoint_id, within_s, result_within_s, updated_at)
       USING (endpoint_id),
       LATERAL (SELECT b.counted_from
                       + least(CASE WHEN b.started_at IS NULL THEN d.within_s END, d.result_within_s)
                         * interval '1 second' AS due_at,
                       b.forge_tried_at - b.delivered_at AS age) AS t
