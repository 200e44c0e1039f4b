-- Locks lanes, and returns the endpoint and ordering key of each that it has locked.
--
-- $1, $2  The endpoints, and the ordering key at each.
--
-- {WAITING}  SKIP LOCKED, or nothing.
SELECT endpoint_id, ordering_key FROM outbox_lanes
 WHERE lane_id = ANY (ARRAY(
           SELECT (SELECT lane_id FROM outbox_lane_keys
                    WHERE endpoint_id = asked.endpoint_id AND ordering_key = asked.ordering_key)
             FROM unnest($1::uuid[], $2::text[]) AS asked (endpoint_id, ordering_key)))
   FOR UPDATE {WAITING}
