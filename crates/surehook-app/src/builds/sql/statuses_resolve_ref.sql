-- Returns the commit of the first of these refs that exists, or no row.
--
-- $1  The repository.
-- $2  The full ref names, in order of preference.
--
-- {EVENT_TYPE}  The event type of a push.

SELECT coalesce(CASE WHEN pushed.ids[1] = r.sha THEN pushed.ids[2] END, r.sha)
  FROM (SELECT encode(r.value, 'hex') AS sha, n.name
          FROM unnest($2::text[]) WITH ORDINALITY AS n (name, rank)
          JOIN repository_refs AS r ON r.repository_id = $1 AND r.ref = convert_to(n.name, 'UTF8')
         -- The value of a deleted ref is all zeros.
         WHERE encode(r.value, 'hex') ~ '[^0]' ORDER BY n.rank LIMIT 1) AS r
  -- The value of an annotated tag is no commit. Its last push has that value as `ids[1]`, and its commit as `ids[2]`.
  LEFT JOIN LATERAL (
       SELECT surehook_push_commits(e.payload, 64) AS ids FROM surehook_push_events AS e
        WHERE e.event_type = '{EVENT_TYPE}' AND e.repository_ref = $1::uuid::text || ' ' || left(r.name, 500)
        ORDER BY e.created_at DESC LIMIT 1) AS pushed ON true
