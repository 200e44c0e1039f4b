-- Chooses the one delivery that stands for an event at each endpoint.
--
-- $1  The events.
--
-- Returns an array of delivery ids for each event that has deliveries.
SELECT array_agg(d.delivery_id)
  FROM (SELECT DISTINCT unnest($1::uuid[]) AS id) AS e,
       LATERAL (SELECT DISTINCT ON (endpoint_id) delivery_id
                  -- The latest delivery of each webhook. OFFSET 0 reads the view by event before anything is sorted.
                  FROM (SELECT DISTINCT ON (endpoint_id, webhook_name) endpoint_id, webhook_name, delivery_id, status
                          FROM (SELECT endpoint_id, webhook_name, delivery_id, status, lane_id, seq
                                  FROM outbox_status WHERE event_id = e.id OFFSET 0) AS of_event
                         ORDER BY endpoint_id, webhook_name, lane_id DESC, seq DESC) AS latest
                 ORDER BY endpoint_id,
                          -- Of those, take the one that is furthest from arriving.
                          array_position(ARRAY['failed', 'skipped', 'pending', 'cancelled', 'published'], status),
                          webhook_name DESC) AS d
 GROUP BY e.id
