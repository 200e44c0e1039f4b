-- Reads the first of some candidate deliveries that match a selection. A condition that is NULL matches all.
--
-- $1 to $3  The times, lanes and positions of the candidates, in list order.
-- $4        The selected endpoints.
-- $5        The selected status.
-- $6        The most rows.
-- $7        The selected aggregates.
-- $8        The selected event type.
--
-- {COLUMNS}       The columns of a Delivery, from `s` (operate/deliveries.rs).
-- {VIEW_COLUMNS}  The columns of outbox_status that those need (operate/deliveries.rs).
--
-- Returns deliveries in the order of the candidates. OFFSET 0 and LIMIT 1 keep the steps in order, cheapest first.
SELECT {COLUMNS} FROM (
    -- Step 1: the lane rules out most candidates.
    SELECT k.created_at, k.lane_id, k.seq, k.n
      FROM unnest($1::timestamptz[], $2::bigint[], $3::bigint[]) WITH ORDINALITY AS k (created_at, lane_id, seq, n)
     WHERE (SELECT ($4::uuid[] IS NULL OR l.endpoint_id = ANY ($4))
                   AND CASE $5::text WHEN 'pending' THEN k.seq > l.done_seq WHEN 'published' THEN k.seq <= l.done_seq
                       WHEN 'cancelled'
                            THEN l.endpoint_id = ANY (ARRAY(SELECT endpoint_id FROM endpoints WHERE state = 'removed'))
                       ELSE true END
              -- The order by `turn` makes outbox_lanes_turn start at the lane's newest row version.
              FROM outbox_lanes AS l WHERE l.lane_id = k.lane_id ORDER BY l.turn DESC LIMIT 1)
     ORDER BY n OFFSET 0) AS k,
    -- Step 2: check the aggregate and the event type.
    LATERAL (SELECT d.delivery_id FROM outbox_deliveries AS d
              WHERE d.lane_id = k.lane_id AND d.seq = k.seq AND d.created_at = k.created_at
                AND ($7::text[] IS NULL OR d.aggregate_id = ANY ($7))
                AND ($8::text IS NULL OR $8 = (SELECT e.event_type FROM outbox_events AS e
                                                WHERE e.event_id = d.event_id AND e.created_at = d.event_created_at))
              LIMIT 1) AS d,
    -- Step 3: read the view by id. Given a lane, it would scan that lane to find out whether the delivery was replayed.
    LATERAL (SELECT {VIEW_COLUMNS}
               FROM outbox_status AS v
              WHERE v.delivery_id = d.delivery_id AND v.created_at = k.created_at
                AND ($5 IS NULL OR v.status = $5) OFFSET 0) AS s
 -- A replayed delivery is listed only at its latest position.
 WHERE s.lane_id = k.lane_id AND s.seq = k.seq
 ORDER BY k.n LIMIT $6
