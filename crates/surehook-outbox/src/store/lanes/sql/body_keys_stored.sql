-- A fragment that reads what a delivery sends. The headers and the body always come from the same row.
--
-- {LETTER}               The id of a dead letter, or NULL. One that has a body is preferred to the event.
-- {EVENT}, {CREATED_AT}  The key of the event.
-- {FORMAT}, {NAME}       The rendering. The native format has none, and sends the payload without headers.
--
-- These values cannot use the aliases `q`, `v`, `b` and `found`.
--
-- Returns one row, or none if the event or its rendering has expired or was erased.
SELECT found.event_type, found.aggregate_name, found.event_position, found.headers, found.body
  FROM (SELECT true AS is_letter, q.event_type, q.aggregate_name, coalesce(q.event_position, 0) AS event_position,
               q.headers, q.body
          FROM outbox_dlq AS q
         WHERE q.delivery_id = {LETTER} AND q.body IS NOT NULL
        UNION ALL
        SELECT false, v.event_type, v.aggregate_name, v.position_in_call,
               coalesce(b.headers, '{}'), coalesce(b.body, v.payload)
          FROM outbox_events AS v
          LEFT JOIN outbox_bodies AS b
            ON b.event_id = {EVENT} AND b.created_at = {CREATED_AT} AND b.format = {FORMAT} AND b.webhook_name = {NAME}
         WHERE v.event_id = {EVENT} AND v.created_at = {CREATED_AT} AND NOT v.is_erased
           AND ({FORMAT} = 'native') = (b.event_id IS NULL)) AS found
 ORDER BY found.is_letter DESC LIMIT 1
