-- Lists the events in a lane that could outdate a delivery. The caller compares their subjects.
--
-- $1  The endpoint.
-- $2  The lane's ordering key.
-- $3  The delivery that is about to be sent again.
-- $4  The time of its event.
-- $5  Its event.
-- $6  The most deliveries that are examined, from the end of the lane.
-- $7  The position up to which the lane has already been compared, or 0.
--
-- Returns the id and time of each event, from the end of the lane. It leaves out deliveries that are dead letters.
WITH newest AS (
    SELECT d.delivery_id, d.event_id, d.event_created_at, d.seq
      FROM outbox_lane_keys AS l JOIN outbox_deliveries AS d ON d.lane_id = l.lane_id
     WHERE l.endpoint_id = $1 AND l.ordering_key = $2 AND d.event_id <> $5
       -- Start after the delivery's original position, if that is still stored.
       AND d.seq > greatest($7, (SELECT min(mine.seq) FROM outbox_deliveries AS mine
                                  WHERE mine.delivery_id = $3 AND mine.lane_id = l.lane_id AND NOT mine.replay))
       -- Age is that of the event, not the lane position, because a replay is queued behind newer events.
       AND d.event_created_at >= $4
     ORDER BY d.seq DESC LIMIT $6)
SELECT n.event_id, n.event_created_at FROM newest AS n
 WHERE (SELECT q.state FROM outbox_dlq AS q WHERE q.delivery_id = n.delivery_id) IS DISTINCT FROM 'dead'
 ORDER BY n.seq DESC
