-- Lists the deliveries that may overtake a lane's failing head: the first pending push to each other ref, up to the
-- first delivery that is not a push.
--
-- $1  The lane.
-- $2  The position of its head.
-- $3  The last position to search.
--
-- Returns their positions in order, and whether the receiver has recently accepted a push to the same ref.
WITH nearby AS MATERIALIZED (
    -- The ref of each delivery, or NULL if it is not a push. It is materialized to parse each payload once. Tags count
    -- as one ref, so that an older release is never deployed last.
    SELECT d.seq,
           (SELECT CASE WHEN e.event_type = 'RepositoryPushed'
                        THEN regexp_replace(outbox_push_ref(e.payload), '^refs/tags/.*', 'refs/tags/') END
              FROM outbox_events AS e
             WHERE e.event_id = d.event_id AND e.created_at = d.event_created_at LIMIT 1) AS ref
      FROM outbox_deliveries AS d WHERE d.lane_id = $1 AND d.seq BETWEEN $2::bigint - 20 AND $3
), accepted AS MATERIALIZED (
    -- The 20 deliveries before the head show which refs work. Unlike EXISTS, this subquery cannot become a join.
    SELECT ref FROM nearby AS n
     WHERE seq < $2 AND (SELECT true FROM outbox_attempts
                          WHERE lane_id = $1 AND seq = n.seq AND ends = 'published' LIMIT 1)
)
SELECT seq, (ref IN (SELECT ref FROM accepted)) IS TRUE AS has_worked
  FROM (SELECT seq, ref, bool_and(ref IS NOT NULL) OVER (ORDER BY seq) AS are_all_pushes,
               seq = min(seq) OVER (PARTITION BY ref) AS is_first_of_ref
          FROM nearby WHERE seq >= $2) AS pending
 WHERE seq > $2 AND are_all_pushes AND is_first_of_ref ORDER BY seq
