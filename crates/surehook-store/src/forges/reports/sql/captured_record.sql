-- Records the captured updates of a connection's mirror, so that a report that arrives later is recognized.
--
-- $1  The mirror.
-- $2  The event of each update. The following arrays are in the same order.
-- $3  The names of the refs.
-- $4  The numbers of the updates within their refs.
-- $5  The old values, empty for a creation.
-- $6  The new values, empty for a deletion.
WITH captured AS (
    SELECT n.event_id, n.ref, n.seq, n.old_value, n.new_value,
           -- An update without a verified report is a gap: it can stand for several pushes.
           -- OFFSET 0 looks up each event, where the planner could hash all reports.
           NOT EXISTS (SELECT FROM forge_reports WHERE event_id = n.event_id AND is_verified OFFSET 0) AS is_gap,
           ARRAY(SELECT kind FROM forge_reports WHERE event_id = n.event_id) AS kinds
      FROM unnest($2::uuid[], $3::bytea[], $4::bigint[], $5::bytea[], $6::bytea[])
           AS n (event_id, ref, seq, old_value, new_value)
     WHERE EXISTS (SELECT FROM remotes WHERE repository_id = $1 AND connection_id IS NOT NULL)
), used AS (
    -- The poll has assigned these event ids to the reports.
    UPDATE forge_reports SET is_pending = false WHERE event_id = ANY ($2)
), ended AS (
    -- A wait for a webhook ends when its value is captured. A gap ends any wait of its ref, because it may have passed
    -- the awaited value.
    DELETE FROM forge_awaited_refs AS a USING captured AS c
     -- The join implies `ANY ($3)`, which only lets the primary key find the refs.
     WHERE a.repository_id = $1 AND a.ref = ANY ($3) AND a.ref = c.ref AND (c.is_gap OR a.value = c.new_value)
)
INSERT INTO forge_captured_updates (repository_id, ref, seq, event_id, old_value, new_value, is_gap, kinds)
SELECT $1::uuid, ref, seq, event_id, old_value, new_value, is_gap, kinds FROM captured
    ON CONFLICT DO NOTHING
