-- Finds the weeks that must be kept because one of their deliveries is pending or has ended lately.
--
-- $1, $2  The page: the lanes with $1 < id <= $2.
-- $3, $4  The starts and ends of the expired weeks.
-- $5      A delivery that ended at or after this time pins its week.
--
-- Returns a Pin for each week, endpoint and reason. `found` counts lanes.
--
-- A week's deliveries are a contiguous range of a lane, so each check takes a few index probes. With EXISTS in place of
-- `SELECT true ... LIMIT 1`, the planner could join whole partitions.
SELECT w.starts_at, w.ends_at, p.endpoint_id, x.why, count(*) AS found
  FROM (SELECT lane_id, endpoint_id, done_seq, last_seq, updated_at FROM outbox_lanes
         WHERE lane_id > $1 AND lane_id <= $2) AS p
 CROSS JOIN unnest($3::timestamptz[], $4::timestamptz[]) AS w (starts_at, ends_at)
 -- One row for each reason. The test of the lane's own row comes first, and saves the probes for an idle lane.
 CROSS JOIN LATERAL (VALUES
     ('undelivered', p.last_seq > p.done_seq AND (SELECT true FROM outbox_deliveries AS d
         WHERE d.lane_id = p.lane_id AND d.seq > p.done_seq AND d.created_at >= w.starts_at AND d.created_at < w.ends_at
         LIMIT 1)),
     -- A final attempt since $5, between the week's first and last position in the lane.
     ('ended_lately', p.updated_at >= $5 AND (SELECT true FROM outbox_attempts AS a
         WHERE a.lane_id = p.lane_id AND a.ends IS NOT NULL AND a.created_at >= $5
           AND a.seq >= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                          AND d.created_at >= w.starts_at AND d.created_at < w.ends_at ORDER BY d.seq LIMIT 1)
           AND a.seq <= (SELECT d.seq FROM outbox_deliveries AS d WHERE d.lane_id = p.lane_id
                          AND d.created_at >= w.starts_at AND d.created_at < w.ends_at ORDER BY d.seq DESC LIMIT 1)
         LIMIT 1))
 ) AS x (why, holds)
 WHERE x.holds GROUP BY 1, 2, 3, 4
