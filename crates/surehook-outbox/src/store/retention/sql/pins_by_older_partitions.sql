-- Finds the weeks whose attempts must be kept because they record the outcome of deliveries in an older, pinned week.
--
-- $1, $2  The page: the lanes with $1 < id <= $2.
-- $3, $4  The starts and ends of the expired weeks.
-- $5, $6  The starts and ends of the weeks that stay.
--
-- Returns a Pin for each week and endpoint. `found` counts a lane once for each older week.
--
-- A week's deliveries are a contiguous range of a lane, so each check takes a few index probes. With EXISTS in place of
-- `SELECT true ... LIMIT 1`, the planner could join whole partitions.
SELECT w.starts_at, w.ends_at, p.endpoint_id, 'older_week' AS why, count(*) AS found
  FROM (SELECT lane_id, endpoint_id FROM outbox_lanes WHERE lane_id > $1 AND lane_id <= $2) AS p
 CROSS JOIN unnest($3::timestamptz[], $4::timestamptz[]) AS w (starts_at, ends_at)
 CROSS JOIN unnest($5::timestamptz[], $6::timestamptz[]) AS k (starts_at, ends_at)
 WHERE k.starts_at < w.starts_at
   -- An attempt in week `w`, between the first and last position of week `k` in the lane.
   AND (SELECT true FROM outbox_attempts AS a
         WHERE a.lane_id = p.lane_id AND a.created_at >= w.starts_at AND a.created_at < w.ends_at
           AND a.seq >= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                          AND d.created_at >= k.starts_at AND d.created_at < k.ends_at ORDER BY d.seq LIMIT 1)
           AND a.seq <= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                          AND d.created_at >= k.starts_at AND d.created_at < k.ends_at ORDER BY d.seq DESC LIMIT 1)
         LIMIT 1)
 GROUP BY 1, 2, 3
