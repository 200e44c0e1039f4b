-- Reads the signs that a delivery has arrived before, without this database recording it.
--
-- $1, $2  The lane, and the delivery's position in it.
--
-- Returns one row, or none if the delivery is gone. `i.since` is when this copy of the database was first seen.
SELECT -- An earlier place of the same id in a lane ended with a success, or may have had one unseen.
       d.may_be_received OR d.replay AND EXISTS (
           SELECT FROM outbox_deliveries AS same
            WHERE same.delivery_id = d.delivery_id
              AND (same.may_be_received OR EXISTS (
                       SELECT FROM outbox_attempts AS a
                        WHERE a.lane_id = same.lane_id AND a.seq = same.seq AND a.ends = 'published'))
       ) AS sent_before,
       -- It was pending when a claim was lost, or is older than this copy of the database.
       coalesce(d.seq <= l.uncertain_seq OR d.created_at <= i.since, false) AS unrecorded,
       -- The receiver has accepted the lane's previous delivery as new, from this copy.
       EXISTS (SELECT FROM outbox_attempts AS a
                WHERE a.lane_id = $1 AND a.seq = $2::bigint - 1 AND a.outcome = 'success'
                  AND a.created_at > i.since) AS previous_was_new,
       -- It is among the events that its producer enqueued again after a restore had lost them.
       coalesce(r.events > (SELECT count(*) FROM (SELECT FROM outbox_events AS e
                                                   WHERE e.aggregate_id = r.aggregate_id
                                                     AND e.created_at >= r.detected_at
                                                     AND e.created_at < d.created_at LIMIT r.events) AS earlier),
                false) AS enqueued_again,
       -- It was enqueued within a day of a restore, but its event and endpoint are older, so the lost database may have
       -- sent the same id. An event that was still staged shows its age only in its id: version 7 starts with the time.
       coalesce(i.restored AND d.created_at < i.since + interval '1 day'
                AND d.delivery_id = outbox_delivery_id(l.endpoint_id, d.event_id, d.webhook_name)
                AND (SELECT e.created_at FROM endpoints AS e WHERE e.endpoint_id = l.endpoint_id) <= i.since
                AND (d.event_created_at <= i.since
                     OR get_byte(uuid_send(d.event_id), 6) >> 4 = 7
                        AND substr(uuid_send(d.event_id), 1, 6)
                            < substr(int8send(floor(extract(epoch FROM i.since) * 1000)::bigint), 3)),
                false) AS predates_restore
  FROM outbox_deliveries AS d
  JOIN outbox_lanes AS l ON l.lane_id = d.lane_id
  LEFT JOIN outbox_identity AS i ON true
  LEFT JOIN outbox_restored_aggregates AS r ON r.aggregate_id = d.aggregate_id
 WHERE d.lane_id = $1 AND d.seq = $2 LIMIT 1
