-- The candidates for a page of published deliveries, found through the latest attempts. In an outage there are few of
-- those, however many deliveries are pending.
--
-- $1        The most successes to read.
-- $2 to $5  The cursor and the earliest time, for IN_RANGE.
--
-- {IN_RANGE}  Whether the delivery `d` follows the cursor, and is not too old.
--
-- Returns keys in list order. Unless they are all that remain, the last key has the lane 0 and the time to continue at.
WITH recent AS MATERIALIZED (
    -- Step 1: read the latest attempts, up to that many successes. A failure is cheap to pass over, so 64 times as many
    -- are allowed. The condition on `duration_ms` selects the index outbox_attempts_by_time.
    SELECT lane_id, seq, ends, created_at, nth = 64 * $1::bigint AS is_last
      FROM (SELECT lane_id, seq, ends, created_at, row_number() OVER () AS nth
              FROM (SELECT lane_id, seq, ends, created_at FROM outbox_attempts WHERE duration_ms >= 0
                     ORDER BY created_at DESC LIMIT 64 * $1::bigint) AS latest) AS numbered
     WHERE ends = 'published' OR nth = 64 * $1::bigint
     LIMIT $1
), low AS MATERIALIZED (
    -- Step 2: an attempt follows its delivery, so the success of each delivery after this time was read.
    SELECT CASE WHEN count(*) = $1 OR bool_or(is_last) THEN min(created_at) ELSE '-infinity' END AS at FROM recent
)
-- Step 3: look up those deliveries.
SELECT found.created_at, found.lane_id, found.seq
  FROM recent AS a, low,
       LATERAL (SELECT d.created_at, d.lane_id, d.seq FROM outbox_deliveries AS d
                 WHERE {IN_RANGE} AND d.lane_id = a.lane_id AND d.seq = a.seq LIMIT 1) AS found
 WHERE a.ends = 'published' AND found.created_at > low.at
UNION
SELECT at, 0, 0 FROM low WHERE at > '-infinity'
 ORDER BY created_at DESC, lane_id, seq DESC
