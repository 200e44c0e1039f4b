-- Marks the pending redeliveries under a new id that 0.6.0 or an earlier release queued without has_new_id, so that
-- workers do not withhold them. Such a redelivery has a random id, and follows its original in the lane.
UPDATE outbox_deliveries AS d SET has_new_id = true
  FROM outbox_lanes AS l
 WHERE l.last_seq > l.done_seq AND d.lane_id = l.lane_id AND d.seq > l.done_seq AND NOT d.replay AND NOT d.has_new_id
   -- The version of a random UUID. Other deliveries have derived ids, so a large backlog costs no further lookups.
   AND substr(d.delivery_id::text, 15, 1) = '4'
   -- OFFSET 0 finds the original by its event, and not by a scan of the lane.
   AND EXISTS (SELECT FROM (SELECT lane_id, seq, webhook_name, delivery_id FROM outbox_deliveries
                             WHERE event_id = d.event_id OFFSET 0) AS original
                WHERE original.lane_id = d.lane_id AND original.seq < d.seq
                  AND original.webhook_name = d.webhook_name AND original.delivery_id <> d.delivery_id);

COMMENT ON COLUMN outbox_deliveries.has_new_id IS 'Whether this is a redelivery under a new id, for which replay is false. Some that finished before 0.12.0 lack it.';
