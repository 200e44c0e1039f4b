-- Finds the weeks that must be kept because they have the event or a delivery of a dead letter. A resolved
-- letter counts until it expires, because it can be sent again, and only its event shows whether it is outdated.
--
-- $1, $2  The page: the dead letters with $1 < id <= $2.
-- $3, $4  The starts and ends of the expired weeks.
--
-- Returns a Pin for each week, endpoint and reason. `found` counts dead letters.
SELECT w.starts_at, w.ends_at, q.endpoint_id, q.why, count(*) AS found
  FROM (SELECT delivery_id, endpoint_id, event_created_at,
               CASE WHEN state IN ('dead', 'replaying') THEN 'dead_letter' ELSE 'ended_lately' END AS why
          FROM outbox_dlq
         WHERE delivery_id > $1 AND delivery_id <= $2) AS q
  -- Those of removed endpoints pin nothing: they cannot be replayed, and have their own copy of the body.
  JOIN endpoints AS e ON e.endpoint_id = q.endpoint_id AND e.state <> 'removed'
  JOIN unnest($3::timestamptz[], $4::timestamptz[]) AS w (starts_at, ends_at) ON q.event_created_at < w.ends_at
 WHERE q.event_created_at >= w.starts_at
    -- A backfill or replay creates a delivery later than its event. Unlike EXISTS, this subquery stays one index probe.
    OR (SELECT true FROM outbox_deliveries AS d
         WHERE d.delivery_id = q.delivery_id AND d.created_at >= w.starts_at AND d.created_at < w.ends_at LIMIT 1)
 GROUP BY 1, 2, 3, 4
