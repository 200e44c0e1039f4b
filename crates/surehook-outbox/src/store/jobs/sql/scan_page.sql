-- Reads the next events of one ordering key, so that a router can decide which webhooks an endpoint lacks.
--
-- $1        The endpoint.
-- $2        The ordering key.
-- $3 to $5  The time, position and id after which the page starts.
-- $6        The most events.
-- $7        A payload is left out once those before it total this many bytes.
-- $8        A payload is also left out if it alone has more bytes than this.
--
-- {IS_WANTED}          Whether the endpoint subscribes to event `e`, and `e` is neither erased nor outdated
--                      (fragments_is_wanted.sql).
-- {ENQUEUED_WEBHOOKS}  An array of the names of the webhooks of `e` that the endpoint has a delivery of (fragments.rs).
--
-- Returns the wanted events, oldest first, whether or not they have deliveries. `payload` is NULL if it was left out.
SELECT e.event_id, e.created_at, e.position_in_call, e.event_type, e.aggregate_id,
       octet_length(e.payload) AS payload_bytes,
       CASE WHEN sum(octet_length(e.payload))
                     OVER (ORDER BY e.created_at, e.position_in_call, e.event_id ROWS UNBOUNDED PRECEDING)
                 - octet_length(e.payload) < $7::bigint
                 AND octet_length(e.payload) <= $8::integer
            THEN e.payload END AS payload,
       {ENQUEUED_WEBHOOKS} AS enqueued
  FROM (
       -- The events whose key is their aggregate, through outbox_events_by_aggregate.
       (SELECT e.event_id, e.created_at, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key, e.payload
          FROM outbox_events AS e
         WHERE e.aggregate_id = $2::text AND e.ordering_key = e.aggregate_id
           -- The row comparison implies this bound, but cannot skip older partitions.
           AND e.created_at >= $3::timestamptz
           AND (e.created_at, e.position_in_call, e.event_id) > ($3, $4::integer, $5::uuid)
           AND {IS_WANTED}
         ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $6::bigint)
       UNION ALL
       -- The events with another key, through outbox_events_by_key.
       (SELECT e.event_id, e.created_at, e.position_in_call, e.event_type, e.aggregate_id, e.ordering_key, e.payload
          FROM outbox_events AS e
         WHERE e.ordering_key = $2::text AND e.ordering_key <> e.aggregate_id
           AND e.created_at >= $3::timestamptz
           AND (e.created_at, e.position_in_call, e.event_id) > ($3, $4::integer, $5::uuid)
           AND {IS_WANTED}
         ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $6::bigint)) AS e
 ORDER BY e.created_at, e.position_in_call, e.event_id LIMIT $6
