-- Reads what the subjects of deliveries are found from.
--
-- $1 to $4  The deliveries, and the endpoint, event and event's time of each.
-- $5        The bytes of payloads after which the result ends early.
--
-- {PULL_REQUEST}   A query for the `ref` of the pull request that the event `own` reports, and its subject's columns.
-- {IS_INSPECTED}   Whether the payload is read (bodies.rs).
-- {IS_PRESUMED}    Whether the dead letter of `own` is presumed to be outdated (expired.rs).
-- {LACKS_SUMMARY}  A row if history after `own` was removed without a summary (expired_lacks_summary.sql).
--
-- Returns one row for each of the first deliveries, in their order.
SELECT own.event_type, own.payload, own.aggregate_id, coalesce(own.position_in_call, 0) AS position_in_call,
       CASE WHEN own.is_push THEN outbox_push_ref(own.payload) END AS ref,
       change.ref AS pull_request, change.lasting_state, coalesce(change.happened_at, own.created_at) AS happened_at,
       coalesce(change.tiebreak, own.position_in_call, 0) AS tiebreak,
       {IS_PRESUMED} AS is_presumed_outdated, ({LACKS_SUMMARY}) IS NOT NULL AS lacks_summary
  FROM (SELECT asked.delivery_id, asked.endpoint_id, asked.event_id, asked.created_at, asked.nth,
               source.event_type, source.payload, source.aggregate_id, source.position_in_call, source.is_push,
               sum(octet_length(source.payload))
                   OVER (ORDER BY asked.nth ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS bytes_before
          FROM unnest($1::uuid[], $2::uuid[], $3::uuid[], $4::timestamptz[])
               WITH ORDINALITY AS asked (delivery_id, endpoint_id, event_id, created_at, nth)
          LEFT JOIN LATERAL (
               SELECT CASE WHEN {IS_INSPECTED} THEN payload END AS payload,
                      event_type, aggregate_id, position_in_call, is_push
                 FROM (SELECT payload, event_type, aggregate_id, position_in_call,
                              event_type = 'RepositoryPushed' AS is_push
                         FROM outbox_events WHERE event_id = asked.event_id AND created_at = asked.created_at
                       UNION ALL
                       -- The event has expired. Its dead letter counts as the last of its enqueue call.
                       SELECT body, event_type, aggregate_id, 2147483647, false
                         FROM outbox_dlq WHERE delivery_id = asked.delivery_id
                        LIMIT 1) AS first) AS source ON true) AS own
  LEFT JOIN LATERAL ({PULL_REQUEST} LIMIT 1) AS change (ref, happened_at, tiebreak, lasting_state) ON true
 WHERE coalesce(own.bytes_before, 0) < $5::bigint
 ORDER BY own.nth
